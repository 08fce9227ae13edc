//! Decrypts files that SOPS has encrypted with age. The result has the values of `sops decrypt`, without comments.

mod cipher;
mod lines;
mod tree;

use std::path::Path;

use model::spec::SOPS_MARK;

/// Why a file cannot be decrypted. No message has a part of the file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SopsError {
    #[error("SOPS has not encrypted it for this stack: add the age recipient {0}, in a single key group")]
    OtherRecipient(String),
    #[error("it was changed or damaged after SOPS encrypted it: restore it, and edit it only with sops")]
    Damaged,
}

enum SopsFormat {
    Dotenv,
    Ini,
    Json,
    Yaml,
}

/// An encrypted file.
pub(crate) struct SopsFile {
    text: String,
    format: SopsFormat,
}

impl SopsFile {
    /// Recognises a file by its content, because names such as `.env.production` do not tell the format.
    pub(crate) fn recognise(bytes: &[u8]) -> Option<Self> {
        let text = model::bom::decode(bytes)
            .ok()
            .filter(|text| text.contains(SOPS_MARK))?;
        let has_line = |start: &str| text.lines().any(|line| line.starts_with(start));
        let format = if text.trim_start().starts_with('{') && text.contains("\"sops\"") {
            SopsFormat::Json
        } else if has_line("[sops]") {
            SopsFormat::Ini
        } else if has_line("sops:") {
            SopsFormat::Yaml
        } else if has_line("sops_") {
            SopsFormat::Dotenv
        } else {
            return None;
        };
        Some(Self { text, format })
    }

    /// Decrypts the file, and verifies its MAC. Only `name` tells a binary file from JSON with the single key `data`.
    pub(crate) fn decrypt(self, name: &Path, identity: &[u8; 32]) -> Result<Vec<u8>, SopsError> {
        match self.format {
            SopsFormat::Dotenv => lines::dotenv(&self.text, identity).map(String::into_bytes),
            SopsFormat::Ini => lines::ini(&self.text, identity).map(String::into_bytes),
            SopsFormat::Yaml => tree::yaml(&self.text, identity).map(String::into_bytes),
            SopsFormat::Json => tree::json(
                &self.text,
                name.extension().is_none_or(|end| end != "json"),
                identity,
            ),
        }
    }
}

#[cfg(test)]
mod tests;
