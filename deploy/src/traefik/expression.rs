//! Parses the language of Traefik's rules and constraints.

/// Deepest nesting of parentheses and negations, which the parser follows by recursion.
const DEPTH_MAX: usize = 16;
/// Longest expression, in bytes. Each route has a copy of its parts.
const LENGTH_MAX: usize = 16 << 10;

/// A rule or a constraint.
#[derive(Debug)]
pub(super) enum RuleExpression {
    /// A function as it is written, and its arguments.
    Call(String, Vec<String>),
    Not(Box<RuleExpression>),
    All(Vec<RuleExpression>),
    Any(Vec<RuleExpression>),
}

/// Reads an expression of Traefik 2 and 3.
pub(super) fn parse(text: &str) -> Result<RuleExpression, String> {
    let mut rest = bounded(text)?;
    let all = any_of(&mut rest, 0)?;
    if !rest.trim().is_empty() {
        return Err(unreadable(rest));
    }
    Ok(all)
}

/// Reads a rule of Traefik 1, such as `Host:a,b;PathPrefix:/api`.
pub(super) fn parse_frontend(text: &str) -> Result<RuleExpression, String> {
    let mut all = Vec::new();
    for part in bounded(text)?.trim_end_matches(';').split(';') {
        let (name, values) = part.split_once(':').ok_or_else(|| unreadable(part))?;
        let values = values.split(',').map(|value| value.trim().to_owned());
        all.push(RuleExpression::Call(name.trim().to_owned(), values.collect()));
    }
    Ok(RuleExpression::All(all))
}

fn bounded(text: &str) -> Result<&str, String> {
    if text.len() > LENGTH_MAX {
        return Err(format!("has more than {LENGTH_MAX} bytes: split it"));
    }
    Ok(text)
}

fn unreadable(rest: &str) -> String {
    format!(
        "cannot be read at \"{:.20}\": write calls such as Host(`example.com`), joined by && and ||",
        rest.trim()
    )
}

fn take(rest: &mut &str, sign: &str) -> bool {
    let after = rest.trim_start().strip_prefix(sign);
    after.map(|after| *rest = after).is_some()
}

fn any_of(rest: &mut &str, depth: usize) -> Result<RuleExpression, String> {
    let mut any = Vec::new();
    loop {
        let mut all = vec![term(rest, depth)?];
        while take(rest, "&&") {
            all.push(term(rest, depth)?);
        }
        any.push(RuleExpression::All(all));
        if !take(rest, "||") {
            return Ok(RuleExpression::Any(any));
        }
    }
}

fn term(rest: &mut &str, depth: usize) -> Result<RuleExpression, String> {
    if depth > DEPTH_MAX {
        return Err(format!("has more than {DEPTH_MAX} levels of parentheses"));
    }
    if take(rest, "!") {
        return Ok(RuleExpression::Not(Box::new(term(rest, depth + 1)?)));
    }
    let found = if take(rest, "(") {
        any_of(rest, depth + 1)?
    } else {
        let call = rest.trim_start().split_once('(');
        let (name, after) = call.ok_or_else(|| unreadable(rest))?;
        *rest = after;
        let mut values = vec![quoted(rest)?];
        while take(rest, ",") {
            values.push(quoted(rest)?);
        }
        RuleExpression::Call(name.trim().to_owned(), values)
    };
    take(rest, ")").then_some(found).ok_or_else(|| unreadable(rest))
}

fn quoted(rest: &mut &str) -> Result<String, String> {
    let quote = ["`", "\""].into_iter().find(|quote| take(rest, quote));
    let parts = quote.and_then(|quote| rest.split_once(quote));
    let (value, after) = parts.ok_or_else(|| unreadable(rest))?;
    *rest = after;
    Ok(value.to_owned())
}
