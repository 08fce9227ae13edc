//! Reads quantities, and the requests and limits of a container.

use super::field::Field;
use crate::node::YamlNode;

/// A quantity such as `500m` or `1.5Gi` in thousandths, rounded up.
pub(super) fn parse(text: &str) -> Option<u128> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let (number, suffix) = text.split_at(
        text.find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(text.len()),
    );
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let binary = (1..)
        .zip(["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"])
        .find(|unit| unit.1 == suffix);
    let decimal = (-3..)
        .zip(["n", "u", "m", "", "k", "M", "G", "T", "P", "E"])
        .find(|unit| unit.1 == suffix);
    let (factor, exponent) = match (binary, decimal) {
        (Some((power, _)), _) => (1024_u128.pow(power), 0),
        (_, Some((power, _))) => (1, 3 * power),
        _ => (1, i32::from(suffix.strip_prefix(['e', 'E'])?.parse::<i8>().ok()?)),
    };
    let digits = [whole, fraction]
        .concat()
        .parse::<u128>()
        .ok()?
        .checked_mul(factor)?;
    let exponent = exponent + 3 - i32::try_from(fraction.len()).ok()?;
    let scale = 10_u128.checked_pow(exponent.unsigned_abs())?;
    if exponent < 0 {
        Some(digits.div_ceil(scale))
    } else {
        digits.checked_mul(scale)
    }
}

/// A quantity in thousandths. 0 counts as absent.
pub(super) fn thousandths(field: Field<'_>) -> Option<u128> {
    let amount = parse(field.text()?);
    if amount.is_none() {
        field.problem("must be a quantity such as 500m, 2 or 64Mi");
    }
    amount.filter(|amount| *amount > 0)
}

/// Writes a quantity as a whole number.
pub(super) fn whole_to(field: Field<'_>, out: &mut YamlNode, path: &str) {
    if let Some(amount) = thousandths(field) {
        out.put(path, field.at(), &amount.div_ceil(1000).to_string());
    }
}

pub(super) fn limit<'a>(container: Field<'a>, resource: &'static str) -> Field<'a> {
    container.get("resources").get("limits").get(resource)
}

/// A limit alone is also the request.
pub(super) fn request<'a>(container: Field<'a>, resource: &'static str) -> Field<'a> {
    let (request, limit) = (
        container.get("resources").get("requests").get(resource),
        limit(container, resource),
    );
    if request.is_empty() { limit } else { request }
}

pub(super) fn write(container: Field<'_>, out: &mut YamlNode) {
    for (cpu, path) in [
        (limit(container, "cpu"), "deploy.resources.limits.cpus"),
        (request(container, "cpu"), "deploy.resources.reservations.cpus"),
    ] {
        if let Some(amount) = thousandths(cpu) {
            out.put(path, cpu.at(), &format!("{}.{:03}", amount / 1000, amount % 1000));
        }
    }
    whole_to(limit(container, "memory"), out, "deploy.resources.limits.memory");
    whole_to(limit(container, "memory"), out, "memswap_limit");
    let memory = request(container, "memory");
    if let Some(amount) = thousandths(memory) {
        let bytes = amount.div_ceil(1000).max(model::spec::MEMORY_MIN.0.into());
        out.put(
            "deploy.resources.reservations.memory",
            memory.at(),
            &bytes.to_string(),
        );
    }
    whole_to(limit(container, "ephemeral-storage"), out, "storage_opt.size");
    for gpus in ["nvidia.com/gpu", "amd.com/gpu"].map(|kind| request(container, kind)) {
        if let Some(count) = gpus.number().filter(|count| *count > 0) {
            out.push("gpus", YamlNode::of(gpus.at(), &[("count", &count.to_string())]));
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn quantities_are_exact() {
        for (text, want) in [
            ("500m", 500),
            (".1", 100),
            ("1.5Ki", 1_536_000),
            ("1M", 1_000_000_000),
            ("1e+03", 1_000_000),
            ("1n", 1),
        ] {
            assert_eq!(super::parse(text), Some(want), "{text}");
        }
        for text in ["Mi", "-1", "1MB", "1.2.3", "1e99"] {
            assert_eq!(super::parse(text), None, "{text}");
        }
    }
}
