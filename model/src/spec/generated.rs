//! What is known about a secret whose value was made up, as Helm charts do with passwords.

/// The state of a generated secret. A request also says what to do with it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Generated {
    /// What a deploy does if the secret has another value already. Stored secrets have the default.
    pub wish: SecretWish,
    /// How many [`words_of_secret`] are random, if the others are text of the chart. Stored secrets lack it.
    pub random_words: Option<u32>,
    /// A digest of the inputs of a value that is compared by no words, such as a hash; empty: unknown or none. Viewers do not get it.
    pub inputs: String,
    /// A digest of the names in its certificates; empty: unknown or none.
    pub names: String,
    /// Whether the stack has had data in a host path or an external volume. The managers never learn of its end.
    pub has_outside_data: bool,
    /// The restore that has brought or replaced this version.
    pub restore: Option<RestoreMark>,
    /// Whether only the salts of hashes are random, and the values give their passwords.
    pub is_given: bool,
}

/// What a deploy does with a generated secret that has another value already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SecretWish {
    /// The value stays. If its inputs have changed, the deploy is refused.
    #[default]
    Keep,
    /// The value stays, whatever has changed.
    Retain,
    /// The secret gets the new value.
    Replace,
    /// As `Keep`, but all such secrets get their new values together if the names in a certificate among them have changed.
    Renew,
    /// The secret gets the new value if its inputs have changed.
    Rehash,
    /// The deploy is refused, because only the user knows whether the new value is meant.
    Ask,
}

/// Ties a version of a generated secret to the restore of some volumes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RestoreMark {
    /// What the restore does to this version.
    pub stage: RestoreStage,
    /// The number of the work; for [`RestoreStage::Replaced`], the time in milliseconds.
    pub number: u64,
    /// The names of the volumes.
    pub volumes: Vec<String>,
}

/// What a restore does to a version of a generated secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RestoreStage {
    /// The stack gets this version if the work succeeds.
    #[default]
    Awaited,
    /// The work has succeeded, or a rollback has kept this version against its values. The next deploy removes the mark.
    Restored,
    /// The volumes had this version until that time, so their older snapshots need it.
    Replaced,
}

/// The words of a value, each with the sign that ends it. PEM blocks are left out, because their lengths vary.
pub fn words_of_secret(value: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(value);
    let is_sign = |c: char| !c.is_ascii_alphanumeric() && !"+/-_.$".contains(c);
    let after_block = |part| str::split_once(part, "-----END")?.1.split_once("-----");
    (text.split("-----BEGIN"))
        .map(|part| after_block(part).map_or(part, |(_, rest)| rest))
        .flat_map(|part| part.split_inclusive(is_sign).map(str::to_owned))
        .collect()
}
