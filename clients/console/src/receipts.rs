//! Keeps the result of an action for the page to which the browser goes next. No link can forge it, and a reload does not repeat it.

use std::collections::VecDeque;

use maud::Html as Markup;
use parking_lot::Mutex;

/// Maximum number of results. A browser fetches its result at once, so only those of scripts are dropped.
const RECEIPTS_MAX: usize = 256;

/// The last result of each login, oldest first.
static RECEIPTS: Mutex<VecDeque<Receipt>> = Mutex::new(VecDeque::new());

struct Receipt {
    login: [u8; 32],
    /// The path of the page that shows the result.
    path: String,
    result: Markup,
    is_shown: bool,
}

/// Keeps a result in place of the earlier one of this login.
pub(crate) fn keep(login: [u8; 32], path: &str, result: Markup) {
    let mut receipts = RECEIPTS.lock();
    receipts.retain(|own| own.login != login);
    if receipts.len() == RECEIPTS_MAX {
        receipts.pop_front();
    }
    receipts.push_back(Receipt {
        login,
        path: path.into(),
        result,
        is_shown: false,
    });
}

/// Returns the result that waits for this login at this page, and marks it as shown.
pub(crate) fn take(login: [u8; 32], path: &str) -> Option<Markup> {
    let mut receipts = RECEIPTS.lock();
    let found = (receipts.iter_mut()).find(|own| own.login == login && own.path == path && !own.is_shown)?;
    found.is_shown = true;
    Some(found.result.clone())
}

/// Lets the result of a form that was sent twice wait again. The browser may have dropped the page that showed it.
pub(crate) fn show_again(login: [u8; 32]) {
    if let Some(own) = RECEIPTS.lock().iter_mut().find(|own| own.login == login) {
        own.is_shown = false;
    }
}

/// Drops the result that was shown, because the login sends a new form.
pub(crate) fn forget_shown(login: [u8; 32]) {
    RECEIPTS.lock().retain(|own| own.login != login || !own.is_shown);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_shown_once_to_its_login_and_few_are_kept() {
        let login = |number: usize| std::array::from_fn(|at| u8::from(number >> at & 1 == 1));
        (0..=RECEIPTS_MAX).for_each(|number| keep(login(number), "/a", maud::html! { (number) }));
        let taken = |number, path| take(login(number), path).map(Markup::into_string);
        assert_eq!((taken(0, "/a"), taken(9, "/b")), (None, None));
        assert_eq!((taken(9, "/a"), taken(9, "/a")), (Some("9".into()), None));
        show_again(login(9));
        assert_eq!(taken(9, "/a"), Some("9".into()));
        forget_shown(login(9));
        show_again(login(9));
        assert_eq!(taken(9, "/a"), None);
    }
}
