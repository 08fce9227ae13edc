//! The options of `swarm update` for the ACME authority that issues the certificates of routes.

use model::object::AcmeSettings;
use proto::control::UpdateAcmeRequest;

use crate::client::{Client, Fail};
use crate::command::given::read;
use crate::render;

// The options for ACME.
#[derive(Debug, Default, clap::Args)]
#[command(next_help_heading = "Certificates of routes")]
pub(crate) struct AcmeFlags {
    /// Get the certificates of routes from an ACME authority, and accept its terms: letsencrypt, letsencrypt-staging, the URL of a
    /// directory, or off
    #[arg(long, value_name = "DIRECTORY", value_parser = directory)]
    acme: Option<String>,
    /// Give the authority an email address; an empty text removes it
    #[arg(long, value_name = "ADDRESS")]
    acme_email: Option<String>,
    /// Trust the PEM root certificates in this file for the connection to a private directory; an empty text removes them
    #[arg(long, value_name = "FILE")]
    acme_ca_cert: Option<String>,
    /// Register with the external account that has this key ID; an empty text removes it
    #[arg(long, value_name = "ID")]
    acme_eab_kid: Option<String>,
    /// Use this key of the external account, in base64url; - reads it from standard input
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    acme_eab_key: Option<String>,
    /// Set the TXT records for DNS-01, which wildcards need, with jobs that are copies of this service; an empty text removes it
    #[arg(long, value_name = "SERVICE")]
    acme_dns_job: Option<String>,
    /// Order only names for which the leader finds an address; set it to false with split DNS [default: true]
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    acme_check_dns: Option<bool>,
}

fn directory(text: &str) -> Result<String, String> {
    match text {
        "letsencrypt" => Ok(AcmeSettings::LETS_ENCRYPT.into()),
        "letsencrypt-staging" => Ok(AcmeSettings::LETS_ENCRYPT_STAGING.into()),
        "off" => Ok(String::new()),
        url if url.starts_with("https://") => Ok(url.into()),
        _ => Err("write letsencrypt, letsencrypt-staging, off, or a URL that begins with https://".into()),
    }
}

impl AcmeFlags {
    /// Reads the files that the options name. `None` if no option is given.
    pub(crate) fn request(self) -> Result<Option<UpdateAcmeRequest>, Fail> {
        let roots = match self.acme_ca_cert {
            Some(path) if !path.is_empty() => Some(read(
                &format!("the file {path} of --acme-ca-cert"),
                std::fs::File::open(&path),
            )?),
            other => other,
        };
        let eab_key = match self.acme_eab_key.as_deref() {
            Some("-") => Some(read("the input for --acme-eab-key", Ok(std::io::stdin()))?),
            None if self.acme_eab_kid.as_deref() == Some("") => Some(String::new()),
            _ => self.acme_eab_key,
        };
        let request = UpdateAcmeRequest {
            directory: self.acme,
            email: self.acme_email,
            roots,
            eab_kid: self.acme_eab_kid,
            eab_key,
            dns_job: self.acme_dns_job,
            checks_dns: self.acme_check_dns,
        };
        Ok(Some(request).filter(|request| *request != UpdateAcmeRequest::default()))
    }
}

/// Changes the settings for ACME, if there is a request.
pub(crate) async fn apply(client: &Client, request: Option<UpdateAcmeRequest>) -> Result<(), Fail> {
    if let Some(request) = request {
        let reply = client.control().update_acme(request).await?.into_inner();
        reply.warnings.iter().for_each(|warning| render::warn(warning));
    }
    Ok(())
}
