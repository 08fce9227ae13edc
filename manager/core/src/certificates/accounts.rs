//! Keeps an account for each directory and external account. CAA records and raised limits name an account, and the key of an
//! external account may work only once.

use model::object::{AcmeAccount, AcmeSettings, Issuers};

/// Maximum number of spare accounts. The one that has been unused for the longest time is dropped.
pub const SPARE_ACCOUNTS_MAX: usize = 16;

/// Chooses the account for the `new` settings, before `issuers` has them. `names_kid` tells whether the request has a key id.
pub(super) fn switch(issuers: &mut Issuers, new: &AcmeSettings, names_kid: bool) {
    let (old, kid) = (&issuers.acme, &new.eab_kid);
    if (&old.directory, &old.eab_kid) == (&new.directory, kid) {
        return;
    }
    let all = &mut issuers.spare_accounts;
    let is_bound = |all: &[AcmeAccount], kid: &str| all.iter().any(|account| account.eab_kid == kid);
    if let Some(mut last) = issuers.account.take() {
        if last.eab_kid.is_empty() && !is_bound(all, &old.eab_kid) {
            last.eab_kid.clone_from(&old.eab_kid);
        }
        all.insert(0, last);
    }
    // The key id stays in the settings when the directory changes, so it may be meant for another authority.
    let is_left_over =
        |account: &AcmeAccount| !names_kid && (account.eab_kid.is_empty() || is_bound(all, kid));
    let found = (all.iter().enumerate())
        .filter(|(_, account)| account.directory == new.directory)
        .filter(|(_, account)| kid.is_empty() || account.eab_kid == *kid || is_left_over(account))
        .min_by_key(|(_, account)| account.eab_kid != *kid)
        .map(|(place, _)| place);
    issuers.account = found.map(|place| all.remove(place));
    all.truncate(SPARE_ACCOUNTS_MAX);
}

/// Stores an account that the authority has registered or changed. The settings may have changed during that call.
pub(super) fn store(issuers: &mut Issuers, account: AcmeAccount) {
    let acme = &issuers.acme;
    let is_wanted = match issuers
        .account
        .as_ref()
        .filter(|used| used.directory == acme.directory)
    {
        Some(used) => used.url == account.url,
        None => account.directory == acme.directory && account.eab_kid == acme.eab_kid,
    };
    issuers.spare_accounts.retain(|spare| spare.url != account.url);
    if is_wanted {
        (issuers.account, issuers.failure) = (Some(account), None);
    } else {
        issuers.spare_accounts.insert(0, account);
        issuers.spare_accounts.truncate(SPARE_ACCOUNTS_MAX);
    }
}
