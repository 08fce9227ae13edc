//! Checks single values, such as numbers and durations, and gives each its one spelling.

use model::units::{format_duration, parse_duration};
use model::{Bytes, NanoCpus};

use super::trail::KeyTrail;
use crate::node::{YamlNode, YamlValue};
use crate::problem::Report;
use crate::{grammar, healthcheck};

/// A checked value, or a sentence about its mistake.
pub(super) type Checked = Result<YamlValue, String>;

/// The text of a scalar. `what` describes the wanted value for the error.
fn written<'a>(node: &'a YamlNode, what: &str) -> Result<&'a str, String> {
    node.scalar()
        .ok_or_else(|| format!("must be {what}, not {}", node.kind()))
}

pub(super) fn text(node: &YamlNode) -> Checked {
    if let YamlValue::Bool(b) = node.value {
        return Err(format!("must be a text: write \"{b}\" with quotes"));
    }
    Ok(YamlValue::Text(written(node, "a text")?.to_owned()))
}

pub(super) fn word(node: &YamlNode, words: &[&str]) -> Checked {
    match written(node, "a text")? {
        t if words.contains(&t) => Ok(YamlValue::Text(t.to_owned())),
        t => Err(format!("\"{t}\" is not one of {}", words.join(", "))),
    }
}

/// One of the supported words. `true` and `false` have all their spellings.
pub(super) fn only(node: &YamlNode, words: &[&str], way_out: &str) -> Checked {
    let t = written(node, "a single value")?;
    let is_service = t.starts_with("service:") && words.contains(&crate::schema::ANY_SERVICE);
    match truth(t) {
        Some(b) if words.contains(&b.to_string().as_str()) => Ok(YamlValue::Bool(b)),
        _ if t.is_empty() || words.contains(&t) || is_service => Ok(YamlValue::Text(t.to_owned())),
        _ => Err(format!("\"{t}\" is not supported: {way_out}")),
    }
}

pub(super) fn boolean(node: &YamlNode) -> Checked {
    let t = written(node, "true or false")?;
    (truth(t).map(YamlValue::Bool)).ok_or_else(|| format!("\"{t}\" is neither true nor false"))
}

pub(super) fn int(node: &YamlNode, least: i64, most: i64) -> Checked {
    let t = written(node, "a whole number")?;
    match whole(t) {
        Some(n) if (least..=most).contains(&n) => Ok(YamlValue::Number(n.to_string())),
        Some(n) => Err(format!("{n} is out of range: {least} to {most}")),
        None => Err(format!("\"{t}\" is not a whole number")),
    }
}

pub(super) fn id(node: &YamlNode) -> Checked {
    text(&YamlNode::new(node.at, int(node, 0, u32::MAX.into())?))
}

pub(super) fn share(node: &YamlNode) -> Checked {
    let t = written(node, "a number")?;
    match t.parse::<f64>() {
        Ok(n) if (0.0..=1.0).contains(&n) => Ok(YamlValue::Number(n.to_string())),
        Ok(_) | Err(_) => Err(format!("\"{t}\" is not a number from 0 to 1")),
    }
}

pub(super) fn duration(node: &YamlNode) -> Checked {
    let duration = parse_duration(written(node, "a duration such as 10s")?).map_err(|e| e.to_string())?;
    Ok(YamlValue::Text(format_duration(duration)))
}

pub(super) fn size(node: &YamlNode) -> Checked {
    let size = written(node, "a size such as 64m")?.parse::<Bytes>();
    Ok(YamlValue::Text(size.map_err(|e| e.to_string())?.0.to_string()))
}

pub(super) fn cpus(node: &YamlNode) -> Checked {
    let t = written(node, "a number of CPUs such as 0.5")?;
    t.parse::<NanoCpus>().map_err(|e| e.to_string())?;
    Ok(YamlValue::Text(t.to_owned()))
}

pub(super) fn percent(node: &YamlNode) -> Checked {
    let t = written(node, "a percentage such as 60%")?;
    match t.trim_end_matches('%').trim_end().parse::<u32>() {
        Ok(n @ 1..=1000) => Ok(YamlValue::Text(n.to_string())),
        Ok(_) | Err(_) => Err(format!("\"{t}\" is not a percentage from 1 to 1000")),
    }
}

pub(super) fn restart(node: &YamlNode) -> Checked {
    match written(node, "a text")? {
        "false" => Ok(YamlValue::Text("no".to_owned())),
        t if t.is_empty() || grammar::parse_restart(t).is_some() => Ok(YamlValue::Text(t.to_owned())),
        t => Err(format!(
            "\"{t}\" is not one of no, always, unless-stopped, on-failure[:attempts]"
        )),
    }
}

pub(super) fn statuses(node: &YamlNode) -> Checked {
    let t = written(node, "an HTTP status such as 200, or 200-399")?;
    healthcheck::parse_status(t)?;
    Ok(YamlValue::Text(t.to_owned()))
}

pub(super) fn status_list(node: &YamlNode) -> Checked {
    let t = written(node, "a text such as \"404,500-599\"")?;
    grammar::parse_statuses(t)?;
    Ok(YamlValue::Text(t.to_owned()))
}

pub(super) fn subnet(node: &YamlNode) -> Checked {
    let t = written(node, "a subnet such as 10.0.0.0/8")?;
    Ok(YamlValue::Text(grammar::parse_subnet(t)?.to_string()))
}

pub(crate) fn truth(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

/// Parses a whole number as in YAML 1.2: decimal, `0x…` or `0o…`.
fn whole(text: &str) -> Option<i64> {
    let digits = text.strip_prefix('+').unwrap_or(text);
    if let Some(hex) = digits.strip_prefix("0x") {
        return i64::from_str_radix(hex, 16).ok();
    }
    if let Some(octal) = digits.strip_prefix("0o") {
        return i64::from_str_radix(octal, 8).ok();
    }
    digits.parse().ok()
}

/// Reads permission bits. `0440`, `0o440` and `"440"` are octal. A plain `440` is decimal, as in Docker, and gives a
/// warning.
pub(super) fn mode(node: &YamlNode, path: &KeyTrail<'_>, report: &mut Report) -> Option<YamlNode> {
    let text = match &node.value {
        YamlValue::Text(t) | YamlValue::Number(t) => t.as_str(),
        YamlValue::Null | YamlValue::Bool(_) | YamlValue::List(_) | YamlValue::Map(_) => {
            let message = format!("must be permission bits such as 0440, not {}", node.kind());
            report.problem(node.at, &path.to_string(), message);
            return None;
        }
    };
    let decimal = matches!(node.value, YamlValue::Number(_)) && !text.starts_with('0');
    let bits = if decimal {
        text.parse().ok()
    } else {
        u32::from_str_radix(text.strip_prefix("0o").unwrap_or(text), 8).ok()
    };
    let Some(bits) = bits.filter(|b| *b <= 0o7777) else {
        let message = format!("\"{text}\" is not a file mode: write it as 0440");
        report.problem(node.at, &path.to_string(), message);
        return None;
    };
    if decimal && (3..=4).contains(&text.len()) && text.bytes().all(|b| b < b'8') {
        let message = format!("{text} is a decimal number and means {bits:04o}: write 0{text} for octal");
        report.warn(node.at, &path.to_string(), message);
    }
    Some(YamlNode::text(node.at, format!("{bits:04o}")))
}
