//! How a volume is protected against the loss of its home: standbys and backups.
//!
//! Each setting has one key, such as `standby.interval`. Stack files, `--mount`, `volume update` and the labels of a mount all use
//! these keys.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Labels, Mount, MountKind, check_name};
use crate::units::{format_duration, parse_duration};
use crate::{InvalidValue, Timestamp, cron};

/// The label of a setting is this text, followed by its key.
pub const PROTECTION_LABEL_PREFIX: &str = "rswarm.volume.";

/// Default of `max_pause`.
pub const MAX_PAUSE_DEFAULT: Duration = Duration::from_secs(2);
/// Highest `max_pause`.
pub const MAX_PAUSE_MAX: Duration = Duration::from_secs(600);
/// Default of `standby.interval`.
pub const STANDBY_INTERVAL_DEFAULT: Duration = Duration::from_secs(60);
/// Shortest `standby.interval`. Each round pauses the tasks.
pub const STANDBY_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// Longest `standby.interval` and `standby.max_loss`.
pub const STANDBY_TIME_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// Default of `standby.verify`. A move or a promotion trusts a proof for a day.
const STANDBY_VERIFY_DEFAULT: Duration = Duration::from_secs(24 * 3600);
/// Highest `standby.copies`.
pub const STANDBY_COPIES_MAX: u32 = 4;
/// The default of `standby.max_loss` is this many intervals.
const INTERVALS_OF_LOSS: u32 = 5;
/// Maximum length of `backup.to`, in bytes.
const PLACE_MAX: usize = 1024;
/// The ends of the keys `backup.keep.*`, in the order of [`KeepRules::counts`].
pub const KEEP_PERIODS: [&str; 6] = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];

/// The settings of a volume for copies of its data. The default has no copies.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Protection {
    /// Longest time for which a snapshot may pause the tasks; absent: [`MAX_PAUSE_DEFAULT`].
    pub max_pause: Option<Duration>,
    /// Copies on other nodes.
    pub standby: Option<StandbySpec>,
    /// Backups in a restic repository.
    pub backup: Option<BackupSpec>,
}

/// Copies of a volume that other nodes keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StandbySpec {
    /// Number of copies, 1 to [`STANDBY_COPIES_MAX`].
    pub copies: u32,
    /// Time between two snapshots for the copies, at least [`STANDBY_INTERVAL_MIN`].
    pub interval: Duration,
    /// Who decides that a copy replaces a lost home.
    pub failover: Failover,
    /// The managers promote no copy that lacks more than this time of writes. It is at least `interval`.
    pub max_loss: Duration,
    /// Time between two checks of all bytes of a copy; absent: the default of [`Self::verify_period`].
    pub verify: Option<Duration>,
}

impl StandbySpec {
    /// Time between two checks of all bytes of a copy.
    pub fn verify_period(self) -> Duration {
        self.verify.unwrap_or(STANDBY_VERIFY_DEFAULT)
    }
}

/// Who decides that a standby replaces a lost home.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Failover {
    /// An operator, with `volume promote`.
    #[default]
    Manual,
    /// The managers, after the tasks on the lost home must have stopped.
    Auto,
}

/// Where and when a volume is backed up.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BackupSpec {
    /// The place as the user wrote it. The repository of the volume is below it, see [`Self::repository`].
    pub to: String,
    /// Name of the secret with restic's variables, such as `RESTIC_PASSWORD`.
    pub secret: String,
    /// The times of backups, as for jobs; empty: only on request.
    pub schedule: String,
    /// The times at which the newest backup is read back, as for jobs; empty: only on request.
    pub verify: String,
    /// Time zone of both schedules; empty: UTC.
    pub timezone: String,
    /// Which backups stay.
    pub keep: KeepRules,
}

/// For each period, the number of the newest ones from which one backup stays. If all are zero, all backups stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(
    missing_docs,
    reason = "the fields are restic's flags --keep-last to --keep-yearly"
)]
pub struct KeepRules {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
}

impl KeepRules {
    /// Whether these rules can remove a backup that `old` keeps.
    pub fn is_lower_than(self, old: Self) -> bool {
        let all = Self::default();
        self != all
            && (old == all
                || self
                    .counts()
                    .into_iter()
                    .zip(old.counts())
                    .any(|(new, old)| new < old))
    }

    /// The numbers, in the order of [`KEEP_PERIODS`].
    pub fn counts(self) -> [u32; 6] {
        [
            self.last,
            self.hourly,
            self.daily,
            self.weekly,
            self.monthly,
            self.yearly,
        ]
    }
}

impl BackupSpec {
    /// Whether the backups go into a folder of the home, and not to a server.
    pub fn is_folder(&self) -> bool {
        self.to.starts_with('/')
    }

    /// The host and the optional port of the server, if the backups go to S3 with TLS.
    pub fn tls_server(&self) -> Option<&str> {
        let address = s3_address(&self.to).filter(|_| !self.to.starts_with("s3:http://"))?;
        address.split('/').next()
    }

    /// The repository of a volume, as `restic -r` takes it.
    pub fn repository(&self, volume: &str) -> String {
        let place = self.to.trim_end_matches('/');
        match place.strip_prefix("s3://") {
            Some(rest) => format!("s3:https://{rest}/{volume}"),
            None => format!("{place}/{volume}"),
        }
    }

    /// Refuses `s3://BUCKET/PATH`, as the tools of AWS write it. This is no part of [`Self::check`], because a stored place may have a
    /// host with such a short name.
    ///
    /// # Errors
    /// One sentence with the right spellings.
    pub fn check_host(&self) -> Result<(), InvalidValue> {
        match self
            .to
            .strip_prefix("s3://")
            .and_then(|rest| rest.split_once('/'))
        {
            Some((first, path)) if !first.contains(['.', ':']) => Err(InvalidValue(format!(
                "backup.to lacks the host before the bucket: write s3://HOST/{first}/{path}, at AWS with the host s3.REGION.amazonaws.com. If {first} is the host, write s3:https://{first}/{path}"
            ))),
            Some(_) | None => Ok(()),
        }
    }

    /// The first time after `after` at which a backup begins; `None` if that happens only on request.
    pub fn next_backup(&self, after: Timestamp) -> Option<Timestamp> {
        (!self.schedule.is_empty()).then(|| cron::next_run(&self.schedule, &self.timezone, after).ok())?
    }

    /// The first time after `after` at which the newest backup is read back; `None` if that happens only on request.
    pub fn next_read_back(&self, after: Timestamp) -> Option<Timestamp> {
        (!self.verify.is_empty()).then(|| cron::next_run(&self.verify, &self.timezone, after).ok())?
    }

    /// Checks the place, the name of the secret and the schedules.
    ///
    /// # Errors
    /// One sentence with the key and the way out. It never contains the place, which might have a password.
    pub fn check(&self) -> Result<(), InvalidValue> {
        check_place(&self.to)?;
        if self.secret.is_empty() {
            return Err("backup.secret is missing: name a secret with the line RESTIC_PASSWORD=…".into());
        }
        check_name("secret", &self.secret).map_err(|e| format!("backup.secret: {e}"))?;
        for (key, times) in [("verify", &self.verify), ("schedule", &self.schedule)] {
            if !times.is_empty() {
                cron::next_run(times, &self.timezone, Timestamp(0))
                    .map_err(|why| format!("backup.{key}: {why}"))?;
            }
        }
        if !self.timezone.is_empty() && self.schedule.is_empty() && self.verify.is_empty() {
            return Err("backup.timezone needs backup.schedule: add it, or leave out the time zone".into());
        }
        Ok(())
    }
}

/// The part `HOST/BUCKET[/PATH]` of a place in S3.
fn s3_address(to: &str) -> Option<&str> {
    let rest = to.strip_prefix("s3:")?;
    let mut starts = ["//", "https://", "http://"].into_iter();
    Some(starts.find_map(|start| rest.strip_prefix(start)).unwrap_or(rest))
}

fn check_place(to: &str) -> Result<(), String> {
    const FORMS: &str =
        "write s3://HOST/BUCKET[/PATH], s3:http://HOST:PORT/BUCKET[/PATH] or the absolute path of a folder";
    let refuse = |why: &str| Err(format!("backup.to {why}: {FORMS}"));
    if to.is_empty() {
        return refuse("is missing");
    }
    if to.len() > PLACE_MAX
        || to.contains(char::is_control)
        || to.split('/').any(|part| part == ".." || part == ".")
    {
        return refuse("is too long, or contains a control character, \".\" or \"..\"");
    }
    if to.starts_with('/') {
        return Ok(());
    }
    let Some(rest) = s3_address(to) else {
        return refuse("is neither S3 nor an absolute path");
    };
    let mut parts = rest.split('/');
    let (host, bucket) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    if rest.contains('@') {
        return Err(
            "backup.to contains a login: put AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY into the secret"
                .into(),
        );
    }
    if host.is_empty() || bucket.is_empty() || rest.contains([' ', '?', '#']) {
        return refuse("lacks the host or the bucket, or contains a space, \"?\" or \"#\"");
    }
    Ok(())
}

/// The key of a label that holds a setting of [`Protection`]; `None` for all other labels.
pub fn protection_key(label: &str) -> Option<&str> {
    let key = label.strip_prefix(PROTECTION_LABEL_PREFIX)?;
    matches!(key.split('.').next(), Some("max_pause" | "standby" | "backup")).then_some(key)
}

fn time(key: &str, text: &str, (min, max): (Duration, Duration)) -> Result<Duration, String> {
    let time = parse_duration(text).map_err(|e| format!("{key}: {e}"))?;
    if time < min || time > max {
        let [time, min, max] = [time, min, max].map(format_duration);
        return Err(format!("{key} is {time}: use {min} to {max}"));
    }
    Ok(time)
}

fn standby(settings: &mut BTreeMap<&str, &str>) -> Result<Option<StandbySpec>, String> {
    let values = [
        "standby.copies",
        "standby.interval",
        "standby.failover",
        "standby.max_loss",
        "standby.verify",
    ]
    .map(|key| settings.remove(key));
    let [copies, interval, failover, max_loss, verify] = values;
    if values.iter().all(Option::is_none) {
        return Ok(None);
    }
    let copies = (copies.unwrap_or("1").parse().ok())
        .filter(|copies| *copies <= STANDBY_COPIES_MAX)
        .ok_or_else(|| format!("standby.copies is no number from 0 to {STANDBY_COPIES_MAX}"))?;
    let bounds = (STANDBY_INTERVAL_MIN, STANDBY_TIME_MAX);
    let interval = interval.map_or(Ok(STANDBY_INTERVAL_DEFAULT), |text| {
        time("standby.interval", text, bounds)
    })?;
    let usual_loss = STANDBY_TIME_MAX.min(interval * INTERVALS_OF_LOSS);
    let max_loss = max_loss.map_or(Ok(usual_loss), |text| {
        time("standby.max_loss", text, (Duration::ZERO, STANDBY_TIME_MAX))
    })?;
    if max_loss < interval {
        let [max_loss, interval] = [max_loss, interval].map(format_duration);
        return Err(format!(
            "standby.max_loss is {max_loss}, but a copy lacks up to one interval of {interval}: raise max_loss, or lower the interval"
        ));
    }
    let failover = match failover.unwrap_or("manual").to_ascii_lowercase().as_str() {
        "manual" => Failover::Manual,
        "auto" => Failover::Auto,
        other => return Err(format!("standby.failover is {other:.40}: use manual or auto")),
    };
    let verify = (verify.map(|text| time("standby.verify", text, bounds))).transpose()?;
    Ok((copies > 0).then_some(StandbySpec {
        copies,
        interval,
        failover,
        max_loss,
        verify,
    }))
}

fn backup(settings: &mut BTreeMap<&str, &str>) -> Result<Option<BackupSpec>, String> {
    let before = settings.len();
    let mut counts = [0; 6];
    for (count, period) in counts.iter_mut().zip(KEEP_PERIODS) {
        let key = format!("backup.keep.{period}");
        let text = settings.remove(key.as_str()).unwrap_or("0");
        *count = (text.parse::<u16>().map(u32::from))
            .map_err(|_| format!("{key} is {text:.40}: use a number from 0 to {}", u16::MAX))?;
    }
    let [last, hourly, daily, weekly, monthly, yearly] = counts;
    let [to, secret, schedule, verify, timezone] = [
        "backup.to",
        "backup.secret",
        "backup.schedule",
        "backup.verify",
        "backup.timezone",
    ]
    .map(|key| settings.remove(key).unwrap_or_default().to_owned());
    let keep = KeepRules {
        last,
        hourly,
        daily,
        weekly,
        monthly,
        yearly,
    };
    Ok((settings.len() < before).then_some(BackupSpec {
        to,
        secret,
        schedule,
        verify,
        timezone,
        keep,
    }))
}

impl Protection {
    /// Reads settings, each a key and a value. A later value of a key replaces an earlier one, and an empty value leaves the key unset.
    ///
    /// # Errors
    /// One sentence with the key and the way out.
    pub fn from_settings<'a>(
        settings: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, InvalidValue> {
        let mut settings: BTreeMap<&str, &str> = settings
            .into_iter()
            .map(|(key, value)| (key, value.trim()))
            .collect();
        settings.retain(|_, value| !value.is_empty());
        let bounds = (Duration::from_millis(1), MAX_PAUSE_MAX);
        let protection = Self {
            max_pause: settings
                .remove("max_pause")
                .map(|text| time("max_pause", text, bounds))
                .transpose()?,
            standby: standby(&mut settings)?,
            backup: backup(&mut settings)?,
        };
        if let Some(key) = settings.keys().next() {
            return Err(InvalidValue(format!(
                "there is no setting {key:.60}: use max_pause, standby.copies, .interval, .failover, .max_loss, .verify, or backup.to, .secret, .schedule, .verify, .timezone, .keep.PERIOD"
            )));
        }
        protection.backup.as_ref().map_or(Ok(()), BackupSpec::check)?;
        Ok(protection)
    }

    /// Reads the settings in the labels of a volume.
    ///
    /// # Errors
    /// As for [`Self::from_settings`].
    pub(crate) fn from_labels(labels: &Labels) -> Result<Self, InvalidValue> {
        Self::from_settings(
            labels
                .iter()
                .filter_map(|(label, value)| Some((protection_key(label)?, value.as_str()))),
        )
    }

    /// The keys and values from which [`Self::from_settings`] gives these settings again.
    pub fn settings(&self) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        let mut add =
            |key: &str, value: String| all.extend((!value.is_empty()).then(|| (key.to_owned(), value)));
        add(
            "max_pause",
            self.max_pause.map(format_duration).unwrap_or_default(),
        );
        if let Some(standby) = self.standby {
            add("standby.copies", standby.copies.to_string());
            add("standby.interval", format_duration(standby.interval));
            add("standby.max_loss", format_duration(standby.max_loss));
            add(
                "standby.verify",
                standby.verify.map(format_duration).unwrap_or_default(),
            );
            add(
                "standby.failover",
                if self.fails_over() { "auto" } else { "manual" }.into(),
            );
        }
        if let Some(backup) = &self.backup {
            add("backup.to", backup.to.clone());
            add("backup.secret", backup.secret.clone());
            add("backup.schedule", backup.schedule.clone());
            add("backup.verify", backup.verify.clone());
            add("backup.timezone", backup.timezone.clone());
            for (period, count) in KEEP_PERIODS
                .into_iter()
                .zip(backup.keep.counts())
                .filter(|(_, count)| *count > 0)
            {
                add(&format!("backup.keep.{period}"), count.to_string());
            }
        }
        all
    }

    /// The number of standbys that the volume should have.
    pub fn copies(&self) -> u32 {
        self.standby.map_or(0, |standby| standby.copies)
    }

    /// Whether the managers promote a standby by themselves.
    pub fn fails_over(&self) -> bool {
        self.standby
            .is_some_and(|standby| standby.failover == Failover::Auto)
    }

    /// Longest time for which a snapshot may pause the tasks.
    pub fn pause_limit(&self) -> Duration {
        self.max_pause.unwrap_or(MAX_PAUSE_DEFAULT)
    }
}

impl Mount {
    /// Whether the mount has a label with a setting of [`Protection`].
    pub fn has_protection(&self) -> bool {
        matches!(&self.kind, MountKind::Volume { labels, .. } if labels.keys().any(|label| protection_key(label).is_some()))
    }

    /// Removes the labels with the settings of [`Protection`].
    pub fn remove_protection(&mut self) {
        if let MountKind::Volume { labels, .. } = &mut self.kind {
            labels.retain(|label, _| protection_key(label).is_none());
        }
    }

    /// The protection that the mount gives to its volume; `None` if it has no such setting, or a malformed one, which no stored spec
    /// has.
    pub fn protection(&self) -> Option<Protection> {
        let MountKind::Volume { labels, .. } = &self.kind else {
            return None;
        };
        self.has_protection()
            .then(|| Protection::from_labels(labels).ok())?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Protection, InvalidValue> {
        Protection::from_settings(text.split(',').filter_map(|setting| setting.split_once('=')))
    }

    #[test]
    fn settings_are_read_and_written_back() {
        for text in [
            "",
            "max_pause=500ms",
            "standby.copies=2",
            "standby.copies=0",
            "standby.verify=168h",
            "backup.to=/b,backup.secret=key,backup.verify=@daily,backup.timezone=Europe/Berlin",
            "standby.interval=10s,standby.failover=Auto,standby.max_loss=10s",
            "backup.to=/mnt/backups,backup.secret=key",
            "backup.to=s3://s3.example.com/shop,backup.secret=key,backup.schedule=@daily,backup.timezone=Europe/Berlin,backup.keep.daily=7",
        ] {
            let protection = read(text).unwrap();
            let settings = protection.settings();
            let again = Protection::from_settings(settings.iter().map(|(k, v)| (k.as_str(), v.as_str())));
            assert_eq!(again, Ok(protection), "{text}");
        }
        let standby = read("standby.copies=1").unwrap().standby.unwrap();
        assert_eq!(
            (standby.interval.as_secs(), standby.max_loss.as_secs()),
            (60, 300)
        );
    }

    #[test]
    fn bad_settings_are_refused_with_their_key() {
        for (text, words) in [
            ("standby.interval=9s", "standby.interval is 9s: use 10s to"),
            ("standby.interval=1m,standby.max_loss=30s", "raise max_loss"),
            ("standby.copies=5", "from 0 to 4"),
            ("standby.verify=1s", "standby.verify is 1s: use 10s to"),
            (
                "backup.to=/b,backup.secret=k,backup.verify=often",
                "backup.verify: ",
            ),
            ("standby.failover=yes", "use manual or auto"),
            ("standby.copys=1", "no setting standby.copys"),
            ("max_pause=0s", "max_pause is 0s"),
            ("backup.keep.daily=7", "backup.to is missing"),
            ("backup.to=/b", "backup.secret is missing"),
            ("backup.to=b,backup.secret=k", "neither S3 nor an absolute path"),
            ("backup.to=/b/../c,backup.secret=k", "\"..\""),
            (
                "backup.to=s3://bucket,backup.secret=k",
                "lacks the host or the bucket",
            ),
            (
                "backup.to=s3://me:s3cret@host/b,backup.secret=k",
                "contains a login",
            ),
            (
                "backup.to=/b,backup.secret=k,backup.schedule=0 3 31 2 *",
                "no date matches",
            ),
            (
                "backup.to=/b,backup.secret=k,backup.schedule=often",
                "backup.schedule: ",
            ),
            (
                "backup.to=/b,backup.secret=k,backup.keep.last=-1",
                "backup.keep.last is -1",
            ),
        ] {
            let why = read(text).unwrap_err().to_string();
            assert!(why.contains(words) && !why.contains("s3cret"), "{text}: {why}");
        }
    }

    #[test]
    fn each_volume_has_a_repository_in_the_spelling_of_restic() {
        for (to, repository) in [
            ("/mnt/backups/", "/mnt/backups/data"),
            ("s3://s3.example.com/shop", "s3:https://s3.example.com/shop/data"),
            (
                "s3:http://192.0.2.1:9000/shop",
                "s3:http://192.0.2.1:9000/shop/data",
            ),
            ("s3:s3.example.com/shop/a", "s3:s3.example.com/shop/a/data"),
        ] {
            let backup = read(&format!("backup.to={to},backup.secret=k"))
                .unwrap()
                .backup
                .unwrap();
            assert_eq!(backup.repository("data"), repository);
        }
    }
}
