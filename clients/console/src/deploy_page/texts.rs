//! The source of a stack as the texts of a form, and back. A text that the user has left alone keeps its bytes.

use std::collections::BTreeMap;

use deploy::{Problem, Source};
use model::spec::{StackOrigin, StackSource};

/// Name of the form's variables, in problems and in the command.
pub(super) const VARIABLES: &str = "stack.env";

/// The texts of the form, with the line ends of Unix.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct FormTexts {
    /// The first compose file.
    pub(super) file: String,
    /// The other files by their paths.
    pub(super) others: BTreeMap<String, String>,
    pub(super) variables: String,
}

/// A text as a browser's field holds it. Browsers send each line end as that of Windows.
pub(super) fn as_in_field(text: &str) -> String {
    text.replace("\r\n", "\n")
        .replace('\r', "\n")
        .replace('\0', "\u{fffd}")
}

/// Whether the source came from this form, so that its variables are a file with comments.
fn has_form_variables(source: &StackSource) -> bool {
    source.origin == StackOrigin::Console && source.files.contains_key(VARIABLES)
}

fn variable_line((name, value): (&String, &String)) -> String {
    if value
        .chars()
        .all(|c| c.is_alphanumeric() || "_-.,:/@=+".contains(c))
    {
        return format!("{name}={value}\n");
    }
    let escapes = [
        ('\\', "\\\\"),
        ('"', "\\\""),
        ('$', "\\$"),
        ('\n', "\\n"),
        ('\r', "\\r"),
    ];
    let value = escapes.iter().fold(value.clone(), |text, (plain, escaped)| {
        text.replace(*plain, escaped)
    });
    format!("{name}=\"{value}\"\n")
}

impl FormTexts {
    pub(super) fn of(source: &StackSource) -> Self {
        let mut others = BTreeMap::from_iter(
            source
                .files
                .iter()
                .map(|(path, text)| (path.clone(), as_in_field(text))),
        );
        let file = source
            .compose_files
            .first()
            .and_then(|path| others.remove(path))
            .unwrap_or_default();
        let variables = if has_form_variables(source) {
            others.remove(VARIABLES).unwrap_or_default()
        } else {
            source.variables.iter().map(variable_line).collect()
        };
        Self {
            file,
            others,
            variables,
        }
    }

    /// A short text that changes with the texts.
    pub(super) fn fingerprint(&self) -> String {
        crate::assets::fingerprint(&format!("{self:?}"))
    }

    /// Returns `source` with these texts.
    pub(super) fn written_into(&self, mut source: StackSource) -> Result<StackSource, Vec<Problem>> {
        let mut texts = self.others.clone();
        texts.extend(
            source
                .compose_files
                .first()
                .map(|path| (path.clone(), self.file.clone())),
        );
        if has_form_variables(&source) {
            texts.insert(VARIABLES.into(), self.variables.clone());
        } else {
            let file = Source {
                name: VARIABLES.into(),
                // A pasted text may begin with the byte order mark of its file.
                text: self.variables.trim_start_matches('\u{feff}').to_owned(),
            };
            source.variables = deploy::read_env_file(&file, &|_| None)?
                .variables
                .into_iter()
                .collect();
        }
        for (path, text) in texts {
            let kept = source.files.entry(path).or_default();
            if as_in_field(kept) != text {
                *kept = if kept.contains("\r\n") {
                    text.replace('\n', "\r\n")
                } else {
                    text
                };
            }
        }
        Ok(source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pasted_variables_may_begin_with_a_byte_order_mark() {
        let texts = FormTexts {
            variables: "\u{feff}A=1\n".into(),
            ..FormTexts::default()
        };
        let source = texts.written_into(StackSource::default()).unwrap();
        assert_eq!(Vec::from_iter(source.variables), [("A".into(), "1".into())]);
    }

    #[test]
    fn a_source_comes_back_from_the_form_as_it_was() {
        let values = ["", "a=b", " $X ${Y} # '", "\\\"\\n\\", "a\r\nb"];
        let source = StackSource {
            compose_files: vec!["a.yml".into()],
            files: [
                ("a.yml".into(), "\n# a\r\nb\n".into()),
                (".env".into(), "A=1\r\n".into()),
            ]
            .into(),
            variables: values
                .iter()
                .enumerate()
                .map(|(n, value)| (format!("V{n}"), (*value).to_owned()))
                .collect(),
            ..StackSource::default()
        };
        let mut texts = FormTexts::of(&source);
        assert_eq!(texts.written_into(source.clone()).unwrap(), source);
        texts.others.insert(".env".into(), "A=2\n".into());
        assert_eq!(texts.written_into(source).unwrap().files[".env"], "A=2\r\n");
    }
}
