//! Checks secrets and configs.

use super::{Problems, SpecPart, SpecProblem, duration};
use crate::spec::{CONFIG_MAX, FileSpec, SECRET_MAX, SecretDriver, check_name};
use crate::template;

/// Maximum size of all options of a driver with their names, in bytes.
const OPTIONS_MAX: usize = 64 << 10;

/// Checks a secret or a config.
pub fn file<const IS_SECRET: bool>(spec: &FileSpec<IS_SECRET>) -> Vec<SpecProblem> {
    let kind = if IS_SECRET { "secret" } else { "config" };
    let mut out = Problems::of(kind, &spec.name);
    out.check_name_and_labels(&spec.labels);
    let size = spec.data.len();
    let most = if IS_SECRET { SECRET_MAX } else { CONFIG_MAX };
    match &spec.driver {
        Some(_) if !IS_SECRET => out.add(SpecPart::Driver, "only a secret can have a driver: remove it"),
        Some(_) if size > 0 => out.add(SpecPart::Data, "a secret with a driver has no content of its own: remove one of the two"),
        Some(_) if spec.is_template => out.add(
            SpecPart::Driver,
            "the value of a driver cannot be a template: put the template into a config or another secret, and use this secret there",
        ),
        Some(given) => driver(given, &mut out),
        None if size > most => out.add_sentence(
            SpecPart::Data,
            format!("{kind} {} has {size} bytes: it must have at most {most}", spec.name),
        ),
        None if spec.is_template => out.note(SpecPart::Data, template::check_file(&spec.data)),
        None => {}
    }
    out.check_size(spec);
    out.all
}

fn driver(driver: &SecretDriver, out: &mut Problems<'_>) {
    out.note(
        SpecPart::Driver,
        check_name("secret driver", &driver.name).map_err(|e| e.to_string()),
    );
    let size: usize = driver
        .options
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum();
    if size > OPTIONS_MAX {
        out.add(
            SpecPart::DriverOptions,
            format!("the options of the driver have more than {OPTIONS_MAX} bytes"),
        );
    }
    let ttl = driver
        .ttl()
        .map_err(String::from)
        .and_then(|ttl| duration("ttl", ttl.unwrap_or_default()));
    out.note_entry(SpecPart::DriverOptions, SecretDriver::TTL, ttl);
    out.note_entry(
        SpecPart::DriverOptions,
        SecretDriver::ON_CHANGE,
        driver.on_change().map(drop),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{ConfigSpec, SecretSpec};

    fn secret(driver: &str, option: (&str, &str)) -> SecretSpec {
        SecretSpec {
            name: "key".into(),
            driver: Some(SecretDriver {
                name: driver.into(),
                options: [(option.0.into(), option.1.into())].into(),
            }),
            ..SecretSpec::default()
        }
    }

    #[test]
    fn a_driver_has_a_plain_name_and_valid_options() {
        let (plain, long) = (|| secret("vault", ("path", "a/b")), "x".repeat(OPTIONS_MAX));
        for (spec, wrong) in [
            (plain(), None),
            (secret("../sh", ("a", "b")), Some(SpecPart::Driver)),
            (secret("/bin/sh", ("a", "b")), Some(SpecPart::Driver)),
            (secret("", ("a", "b")), Some(SpecPart::Driver)),
            (secret("v", ("ttl", "1s")), None),
            (secret("v", ("ttl", "999ms")), Some(SpecPart::DriverOptions)),
            (secret("v", ("ttl", "9000h")), Some(SpecPart::DriverOptions)),
            (secret("v", ("ttl", "soon")), Some(SpecPart::DriverOptions)),
            (secret("v", ("on-change", "restart")), None),
            (secret("v", ("on-change", "SIGHUP")), None),
            (
                secret("v", ("on-change", "reload")),
                Some(SpecPart::DriverOptions),
            ),
            (secret("v", ("a", &long[1..])), None),
            (secret("v", ("a", &long)), Some(SpecPart::DriverOptions)),
            (
                SecretSpec {
                    data: vec![1],
                    ..plain()
                },
                Some(SpecPart::Data),
            ),
            (
                SecretSpec {
                    is_template: true,
                    ..plain()
                },
                Some(SpecPart::Driver),
            ),
            (
                SecretSpec {
                    driver: None,
                    ..plain()
                },
                None,
            ),
        ] {
            let parts: Vec<_> = file(&spec).iter().map(|p| p.part).collect();
            assert_eq!(
                parts,
                Vec::from_iter(wrong),
                "{:.200}",
                format!("{:?}", spec.driver)
            );
        }
        let config = ConfigSpec {
            name: "c".into(),
            driver: plain().driver,
            ..ConfigSpec::default()
        };
        assert_eq!(file(&config)[0].part, SpecPart::Driver);
    }
}
