//! Handles the requests of operators: other settings for ACME, and a renewal at once.

use std::time::Duration;

use model::Timestamp;
use model::access::Rights;
use model::object::{AcmeSettings, Confidential, Kind, ObjectKind, SignedChain};

use super::accounts;
use super::outcome::{admitted, edit_issuers};
use super::sources::automatic_names;
use super::step::back_off;
use crate::admit::{Admitted, Refusal, RefusalKind};
use crate::state::{Scratch, State};

/// Maximum length of a URL, an address, a key id or a key, in bytes.
const TEXT_MAX: usize = 1024;
/// Maximum size of the root certificates, in bytes. A bundle of all public roots fits.
const ROOTS_MAX: usize = 512 * 1024;
/// Age below which only an administrator replaces a good certificate. Let's Encrypt counts certificates by the week.
const RENEWAL_AGE_MIN: Duration = Duration::from_secs(7 * 24 * 3600);

/// Changes of the [`AcmeSettings`]. An absent field stays as it is, and an empty text removes the setting.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AcmeChanges {
    /// URL of the directory.
    pub directory: Option<String>,
    /// Address to which the authority may write.
    pub email: Option<String>,
    /// Root certificates of the directory.
    pub roots: Option<String>,
    /// Key id of an external account.
    pub eab_kid: Option<String>,
    /// Key of the external account.
    pub eab_key: Option<Confidential>,
    /// Name or id of the service for DNS-01.
    pub dns_job: Option<String>,
    /// Whether only names with an address are ordered.
    pub checks_dns: Option<bool>,
}

/// The first problem of the settings, as a sentence.
fn problem(acme: &AcmeSettings) -> Option<String> {
    let AcmeSettings {
        directory,
        email,
        eab_kid,
        eab_key,
        ..
    } = acme;
    let texts = [
        ("directory", directory),
        ("email address", email),
        ("key id", eab_kid),
        ("key", &eab_key.0),
    ];
    let is_odd = |text: &str| text.len() > TEXT_MAX || !text.bytes().all(|byte| byte.is_ascii_graphic());
    let host = directory
        .strip_prefix("https://")
        .and_then(|rest| rest.split('/').next());
    let mailbox = email
        .split_once('@')
        .filter(|(user, domain)| !user.is_empty() && domain.contains('.'));
    if let Some((what, _)) = texts.into_iter().find(|(_, text)| is_odd(text)) {
        Some(format!(
            "the {what} for ACME is invalid: write at most {TEXT_MAX} ASCII characters, without spaces"
        ))
    } else if !directory.is_empty() && host.is_none_or(|host| host.is_empty() || host.contains('@')) {
        Some("the ACME directory is invalid: write letsencrypt, letsencrypt-staging, off, or https://HOST/PATH".into())
    } else if !email.is_empty() && (mailbox.is_none() || email.contains([',', ':', '?'])) {
        Some(format!(
            "\"{email}\" is not an email address: write one such as ops@example.com"
        ))
    } else if eab_kid.is_empty() != eab_key.0.is_empty() {
        Some(
            "an external account needs a key id and a key: give both --acme-eab-kid and --acme-eab-key"
                .into(),
        )
    } else if acme.roots.len() > ROOTS_MAX {
        Some(format!(
            "the roots of the ACME directory have more than {ROOTS_MAX} bytes: give only the one that it needs"
        ))
    } else {
        None
    }
}

/// Changes the settings for ACME. Any change ends the back-off of all names.
///
/// # Errors
/// [`Refusal`] if a setting is invalid, or the service for DNS-01 does not exist.
pub fn update_acme(state: &State, changes: &AcmeChanges) -> Result<Admitted, Refusal> {
    let old = state
        .issuers()
        .map(|issuers| issuers.acme.clone())
        .unwrap_or_default();
    let names_kid = changes.eab_kid.is_some();
    let (changes, kept) = (changes.clone(), old.clone());
    let acme = AcmeSettings {
        directory: changes.directory.clone().unwrap_or(kept.directory),
        email: changes.email.unwrap_or(kept.email),
        roots: changes.roots.unwrap_or(kept.roots),
        eab_kid: changes.eab_kid.unwrap_or(kept.eab_kid),
        eab_key: changes.eab_key.unwrap_or(kept.eab_key),
        dns_job: match changes.dns_job.as_deref() {
            None => kept.dns_job,
            Some("") => None,
            Some(reference) => {
                (state.object(state.refer(Kind::Service, reference)?)).map(|job| job.name().to_owned())
            }
        },
        skips_dns_check: changes.checks_dns.map_or(kept.skips_dns_check, |checks| !checks),
    };
    if let Some(problem) = problem(&acme) {
        return Err(Refusal::new(RefusalKind::Invalid, problem));
    }
    let mut warnings = Vec::new();
    if acme.directory.is_empty() && changes.directory.is_none() {
        warnings.push(
            "the settings have no effect until the cluster has a directory: choose one with --acme".into(),
        );
    }
    let is_real = |directory: &str| !directory.is_empty() && !AcmeSettings::is_staging(directory);
    if is_real(&old.directory) && !is_real(&acme.directory) {
        warnings.push(format!("the certificates of {0} serve until they end, and nothing renews them: to go back, run rswarm swarm update --acme {0}", old.directory));
    }
    let mut scratch = Scratch::new(state);
    // An open request was meant for the old signer. It would let a worse one replace a good certificate at once.
    if acme.directory != old.directory {
        for requested in state.certificates().filter(|c| c.is_renewal_requested) {
            let mut certificate = (**requested).clone();
            certificate.is_renewal_requested = false;
            scratch.put(certificate.into_object());
        }
    }
    edit_issuers(&mut scratch, |issuers| {
        accounts::switch(issuers, &acme, names_kid);
        // The same settings again are a way to repeat a failed registration.
        if acme != old || issuers.failure.is_some() {
            issuers.generation += 1;
            (issuers.acme, issuers.failure, issuers.paused_until) = (acme, None, None);
        }
    });
    let stuck = automatic_names(state)
        .into_iter()
        .find(|name| !scratch.can_issue(name));
    warnings.extend(stuck.map(|wildcard| {
        format!("{wildcard} gets no certificate by ACME, because a wildcard needs DNS-01: set --acme-dns-job")
    }));
    Ok(admitted(scratch, warnings))
}

/// Asks for a new certificate for a host name. An open order is continued. All stacks share the limits of the authority, so only an
/// administrator ends a back-off, or replaces a young certificate. `now` is the wall clock, and `valid_from` reads the start of a validity.
///
/// # Errors
/// [`Refusal`] if no route with `tls: auto` has the name, or if the certificate is too young.
pub fn renew_as(
    state: &State,
    name: &str,
    rights: &Rights,
    now: Timestamp,
    valid_from: impl Fn(&SignedChain) -> Option<Timestamp>,
) -> Result<Admitted, Refusal> {
    let found = state.certificate(&name.to_ascii_lowercase());
    let Some(found) = found.filter(|certificate| automatic_names(state).contains(&certificate.name)) else {
        let message = format!(
            "the cluster has no certificate for {name:.253}: give the host of a route with tls: auto, as rswarm route ls shows it"
        );
        return Err(Refusal::new(RefusalKind::NotFound, message));
    };
    if !rights.is_admin()
        && let Some(signed) = state.acme().and_then(|acme| found.signed_by(&acme.directory))
    {
        let allowed_at = (valid_from(signed).unwrap_or(now) + RENEWAL_AGE_MIN).min(signed.renew_at);
        if now < allowed_at {
            return Err(Refusal::forbidden(format!(
                "the certificate of {name} is too new for a renewal, because all stacks share the limits of the authority: try again after {}, or ask an administrator",
                allowed_at.rfc3339()
            )));
        }
    }
    let mut certificate = (**found).clone();
    certificate.is_renewal_requested = true;
    let mut scratch = Scratch::new(state);
    if rights.is_admin() {
        if let Some(failure) = &mut certificate.failure {
            failure.retry_at = Timestamp(0);
        }
        edit_issuers(&mut scratch, |issuers| {
            issuers.paused_until = None;
            if let Some(failure) = &mut issuers.failure {
                failure.retry_at = Timestamp(0);
            }
        });
    }
    let pause = scratch.issuers().and_then(|issuers| issuers.paused_until);
    let start = pause.max(back_off(state, &certificate, now));
    let warning = start.filter(|at| *at > now).map(|at| {
        let minutes = at.since(now).as_secs() / 60 + 1;
        format!("the renewal of {name} waits up to {minutes} min after a failed attempt: an administrator can start it at once with the same command")
    });
    let certificate = certificate.into_object();
    // The user needs the role for the certificate, also if it stays as it is.
    let keys = vec![certificate.key()];
    scratch.put(certificate);
    Ok(Admitted {
        keys,
        ..admitted(scratch, Vec::from_iter(warning))
    })
}
