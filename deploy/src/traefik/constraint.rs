//! Decides whether a constraint of Traefik lets it see a service.

use super::expression::{RuleExpression, parse};
use super::setting::{Remark, TraefikSetting};
use crate::node::YamlEntry;

pub(super) fn admits(constraint: &TraefikSetting, labels: &[YamlEntry]) -> Result<bool, Remark> {
    if constraint.section() == "providers" {
        let verdict = parse(&constraint.value).and_then(|expression| holds(&expression, labels));
        return verdict.map_err(|why| constraint.remark(why));
    }
    // Traefik 1 compares tags.
    let tags = label(labels, "traefik.tags").unwrap_or_default();
    let mut is_admitted = true;
    for condition in constraint.list() {
        let Some(tag) = condition.strip_prefix("tag==").filter(|tag| !tag.contains('*')) else {
            return constraint.fail("only tag==NAME is understood: choose the services with traefik.enable");
        };
        is_admitted &= tags.split(',').any(|own| own.trim() == tag);
    }
    Ok(is_admitted)
}

fn label<'a>(labels: &'a [YamlEntry], key: &str) -> Option<&'a str> {
    labels.iter().find(|label| label.key == key)?.node.scalar()
}

fn holds(expression: &RuleExpression, labels: &[YamlEntry]) -> Result<bool, String> {
    let each = |all: &[RuleExpression]| -> Result<Vec<bool>, String> {
        all.iter().map(|one| holds(one, labels)).collect()
    };
    match expression {
        RuleExpression::Not(inner) => Ok(!holds(inner, labels)?),
        RuleExpression::All(all) => Ok(!each(all)?.contains(&false)),
        RuleExpression::Any(all) => Ok(each(all)?.contains(&true)),
        RuleExpression::Call(name, values) => match (name.as_str(), values.as_slice()) {
            // Docker adds its own labels at the deploy.
            ("Label", [key, value]) if !key.starts_with("com.docker.") => {
                Ok(label(labels, key).unwrap_or_default() == value.as_str())
            }
            _ => Err(
                "only Label with a label of the files is understood: choose the services with traefik.enable"
                    .into(),
            ),
        },
    }
}
