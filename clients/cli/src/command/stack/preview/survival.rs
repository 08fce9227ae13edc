//! Prints what the loss of a host would do to a stack.

use client::capacity::risk_words;
use client::words::names;
use proto::control::{StackPlan, Survival, SurvivalRisk};
use serde_json::{Value, json};

use super::{CHANGES, Output};
use crate::client::Fail;
use crate::render;

/// Prints the risks of a stack, and returns the exit code. `label` is that of the nodes that are lost together.
pub(super) fn show(plan: &StackPlan, label: &str, output: Output) -> Result<u8, Fail> {
    let survival = plan.survival.clone().unwrap_or_default();
    let stack = &plan.namespace;
    if !has_risks(&survival) && survival.unchecked > 0 {
        return Err(Fail::new(format!(
            "stack {stack} is too large for this check: {} of {} losses were not simulated, and the others do no harm. Check groups of hosts with --survive node.labels.NAME",
            survival.unchecked, survival.losses
        )));
    }
    output.print(|| lines(stack, label, &survival), || json(stack, &survival));
    Ok(if has_risks(&survival) { CHANGES } else { 0 })
}

fn has_risks(survival: &Survival) -> bool {
    !survival.risks.is_empty() || !survival.quorum.is_empty()
}

fn without(lost: &[String], more: u32) -> String {
    match lost {
        [] => String::new(),
        [one] => format!(" without {one}"),
        several => format!(" without any one of {}", names(several.iter().cloned(), more)),
    }
}

pub(super) fn lines(stack: &str, label: &str, survival: &Survival) -> Vec<String> {
    let loss = match label {
        "" => "the loss of any one host".to_owned(),
        label => format!("the loss of all hosts with one value of {label}"),
    };
    if !has_risks(survival) {
        return vec![format!("Stack {stack} survives {loss}.")];
    }
    let mut lines = Vec::new();
    for risk in &survival.risks {
        let (does, without) = (risk_words(risk.kind()).1, without(&risk.lost, risk.more_lost));
        lines.push(format!("! service {} {does}{without}", risk.service));
        lines.push(format!(
            "    {}: {}",
            render::tasks(risk.tasks as usize),
            risk.reason
        ));
    }
    if survival.more_risks > 0 {
        lines.push(format!(
            "! and {} more for the same services",
            survival.more_risks
        ));
    }
    if !survival.quorum.is_empty() {
        lines.push(format!(
            "! the managers would have no quorum{}",
            without(&survival.quorum, 0)
        ));
        lines.push("    running tasks would go on, but none would be replaced".into());
    }
    lines.push(String::new());
    if survival.unchecked > 0 {
        lines.push(format!(
            "The stack is too large to check everything: {} of {} losses were not simulated.",
            survival.unchecked, survival.losses
        ));
    }
    lines.push(format!("Stack {stack} does not survive {loss}."));
    lines
}

fn json(stack: &str, survival: &Survival) -> Value {
    let risk = |risk: &SurvivalRisk| {
        json!({
            "Service": risk.service,
            "Kind": risk_words(risk.kind()).0,
            "Lost": risk.lost,
            "MoreLost": risk.more_lost,
            "Tasks": risk.tasks,
            "Reason": risk.reason,
        })
    };
    json!({
        "Stack": stack,
        "Survives": !has_risks(survival),
        "Risks": survival.risks.iter().map(risk).collect::<Vec<_>>(),
        "MoreRisks": survival.more_risks,
        "NoQuorumWithout": survival.quorum,
        "Unchecked": survival.unchecked,
    })
}
