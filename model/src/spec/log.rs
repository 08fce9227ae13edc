//! Log drivers decide where the output of containers is stored.

use std::collections::BTreeMap;

/// The log drivers that send output to another system, with their own options. Those after `|` have no effect.
const SENDERS: [(&str, &str); 4] = [
    ("journald", ""),
    (
        "syslog",
        "syslog-address syslog-facility syslog-format syslog-tls-ca-cert syslog-tls-cert syslog-tls-key syslog-tls-skip-verify",
    ),
    (
        "gelf",
        "gelf-address gelf-compression-type | gelf-compression-level gelf-tcp-max-reconnect gelf-tcp-reconnect-delay",
    ),
    (
        "fluentd",
        "fluentd-address | fluentd-async fluentd-async-connect fluentd-async-reconnect-interval fluentd-buffer-limit fluentd-max-retries \
         fluentd-request-ack fluentd-retry-wait fluentd-sub-second-precision",
    ),
];

/// Options of all drivers that send output.
const OF_SENDERS: [&str; 4] = ["labels", "max-file", "max-size", "tag"];

/// Options of Docker's log drivers that rswarm accepts, but that have no effect.
const WITHOUT_EFFECT: [&str; 5] = ["compress", "env", "env-regex", "max-buffer-size", "mode"];

/// Options that have no effect if the output only stays on the node.
const ONLY_FOR_SENDERS: [&str; 3] = ["labels", "labels-regex", "tag"];

/// The log driver of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct LogDriver {
    /// Name of the log driver: `json-file` (also if empty), `local`, `none`, `journald`, `syslog`, `gelf` or `fluentd`.
    #[spec(visible, name = "driver")]
    pub name: String,
    /// Options of the log driver, such as `max-size` and `max-file`.
    #[spec(hide = options)]
    pub options: BTreeMap<String, String>,
}

impl LogDriver {
    /// The own options of a driver that sends output, with and without effect. `None` for the other drivers.
    fn sender_options(&self) -> Option<(&'static str, &'static str)> {
        let (_, options) = SENDERS.iter().find(|(name, _)| *name == self.name)?;
        Some(options.split_once('|').unwrap_or((options, "")))
    }

    /// Whether an option belongs to this driver only, and can have an effect.
    fn is_own(&self, key: &str) -> bool {
        self.sender_options()
            .is_some_and(|(own, _)| own.split_whitespace().any(|option| option == key))
    }

    /// Whether an option has no effect with this driver.
    fn is_idle(&self, key: &str) -> bool {
        let idle = match self.sender_options() {
            Some((_, idle)) => idle.split_whitespace().any(|option| option == key) || key == "labels-regex",
            None => ONLY_FOR_SENDERS.contains(&key),
        };
        let address = self.options.get("syslog-address");
        let lacks_tls = self.name == "syslog" && !address.is_some_and(|text| text.starts_with("tcp+tls://"));
        idle || (lacks_tls && key.starts_with("syslog-tls-") && self.is_own(key))
            || WITHOUT_EFFECT.contains(&key)
    }

    /// Checks that rswarm knows the driver and its options, and can send lines with them. New specs are checked with
    /// `template::check_log_driver`, which also checks the tag.
    ///
    /// # Errors
    /// One sentence about the unknown name or wrong value, with the valid ones.
    pub(crate) fn check(&self) -> Result<(), String> {
        let name = self.name.as_str();
        let own = self.sender_options();
        match name {
            "none" => return Ok(()),
            "" | "json-file" | "local" => {}
            _ if own.is_some() => {}
            _ => {
                return Err(format!(
                    "there is no log driver {name}: use json-file, local, none, journald, syslog, gelf or fluentd"
                ));
            }
        }
        self.receiver()?;
        let is_known = |key: &&String| {
            let key = key.as_str();
            let is_own = self.is_own(key) || (own.is_some() && OF_SENDERS.contains(&key));
            is_own || matches!(key, "max-size" | "max-file") || self.is_idle(key)
        };
        let Some(key) = self.options.keys().find(|key| !is_known(key)) else {
            return Ok(());
        };
        let known = own.map_or_else(String::new, |(own, _)| {
            own.split_whitespace().collect::<Vec<_>>().join(", ")
        });
        let all = [known.as_str(), "max-size, max-file"];
        let all: Vec<&str> = all.into_iter().filter(|part| !part.is_empty()).collect();
        Err(format!("there is no log option {key}: use {}", all.join(", ")))
    }

    /// A warning for the user if an option has no effect.
    pub fn warning(&self) -> Option<String> {
        let idle = self.options.keys().map(String::as_str);
        let idle: Vec<&str> = idle.filter(|key| self.is_idle(key)).collect();
        (!idle.is_empty()).then(|| format!("these log options have no effect: {}", idle.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drivers_are_accepted_with_a_warning_or_refused() {
        let driver = |name: &str, option: &str| LogDriver {
            name: name.into(),
            options: [(
                option.to_owned(),
                if name == "gelf" { "udp://logs" } else { "1" }.to_owned(),
            )]
            .into(),
        };
        for (name, option, refused, warning) in [
            ("", "max-size", "", ""),
            ("json-file", "max-file", "", ""),
            ("json-file", "tag", "", "these log options have no effect: tag"),
            ("local", "max-sise", "no log option max-sise", ""),
            ("none", "max-size", "", ""),
            ("gelf", "gelf-address", "", ""),
            ("gelf", "tag", "needs the option gelf-address", ""),
            ("syslog", "syslog-facility", "", ""),
            (
                "syslog",
                "syslog-tls-crt",
                "no log option syslog-tls-crt: use syslog-address",
                "",
            ),
            (
                "syslog",
                "syslog-tls-cert",
                "",
                "these log options have no effect: syslog-tls-cert",
            ),
            (
                "fluentd",
                "fluentd-async",
                "",
                "these log options have no effect: fluentd-async",
            ),
            ("journald", "tag", "", ""),
            ("awslogs", "awslogs-group", "no log driver awslogs", ""),
            ("jsonfile", "max-size", "no log driver jsonfile", ""),
        ] {
            let driver = driver(name, option);
            let error = driver.check().err().unwrap_or_default();
            assert!(
                error.contains(refused) && error.is_empty() == refused.is_empty(),
                "{name} {option}: {error}"
            );
            let said = driver.warning().filter(|_| error.is_empty()).unwrap_or_default();
            assert!(
                said.contains(warning) && said.is_empty() == warning.is_empty(),
                "{name} {option}: {said}"
            );
        }
    }
}
