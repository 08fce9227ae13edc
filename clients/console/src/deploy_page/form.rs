//! The HTML of the deploy page: the editor, the plan, and the problems of a file.

use client::stack::ShownPlan;
use deploy::Problem;
use maud::{Html as Markup, html};

use super::steps::{DraftError, FILE, StackDraft, as_typed};
use super::texts::VARIABLES;
use crate::view::parts::{self, Tone};

/// Maximum size of the file and its variables together, in bytes. A browser edits larger texts slowly.
pub(super) const TEXTS_MAX: usize = 512 << 10;
const EXAMPLE: &str = "services:\n  web:\n    image: nginx:${VERSION}\n    deploy:\n      replicas: 2";

/// The path to which the forms of a draft go. A login returns to it.
fn action(draft: &StackDraft) -> String {
    let stack = if draft.opened.is_some() {
        draft.name.as_str()
    } else {
        ""
    };
    crate::form::with_query("/deploy", &[("stack", stack)])
}

fn opened_fields(draft: &StackDraft) -> Markup {
    html! {
        @if let Some(opened) = &draft.opened { input type="hidden" name="opened" value=(opened); }
        @if let Some(path) = &draft.path { input type="hidden" name="path" value=(path); }
    }
}

/// `is_sent` tells that the texts came from the browser. Otherwise the script puts the draft of the tab in their place.
pub(super) fn editor(draft: &StackDraft, is_sent: bool) -> Markup {
    // The parser of HTML drops a line end at the start of a `textarea`.
    let text = |text: &str| format!("\n{text}");
    html! {
        (parts::style_sheet("tools.css"))
        form #deploy-form .card method="post" action=(action(draft)) data-size-max=(TEXTS_MAX) data-sent[is_sent] data-unchanged[draft.is_unchanged()] {
            (opened_fields(draft))
            .deploy-row {
                label { "Name of the stack" input type="text" name="name" value=(draft.name) readonly[draft.opened.is_some()] required autocapitalize="off" spellcheck="false"; }
                label { "Upload a file" input #deploy-upload type="file" accept=".yml,.yaml,.json"; }
            }
            label for="deploy-file" { "Stack file " span.muted { (draft.path.as_deref().unwrap_or(FILE)) } }
            .deploy-editor {
                #deploy-numbers aria-hidden="true" {}
                textarea #deploy-file name="file" rows="18" wrap="off" required autocomplete="off" autocapitalize="off" spellcheck="false" placeholder=(EXAMPLE) {
                    (text(&draft.texts.file))
                }
            }
            @for (number, (path, content)) in draft.texts.others.iter().enumerate() {
                label for={ "deploy-file-" (number) } { "File " span.muted { (path) } }
                textarea.deploy-other id={ "deploy-file-" (number) } name={ "file:" (path) } rows=(content.lines().count().clamp(3, 18)) wrap="off" autocomplete="off" autocapitalize="off" spellcheck="false" {
                    (text(content))
                }
            }
            label for="deploy-variables" { "Variables " span.muted { (VARIABLES) ", one NAME=value on each line" } }
            textarea #deploy-variables name="variables" rows="3" wrap="off" autocomplete="off" autocapitalize="off" spellcheck="false" placeholder="VERSION=1.27" {
                (text(&draft.texts.variables))
            }
            @if draft.opened.is_none() {
                label.deploy-choice { input type="checkbox" name="prune" checked[draft.prune]; "Remove services that the file does not have" }
                label.deploy-choice { input type="checkbox" name="compose" checked[draft.compose]; "Read the file as a Compose project" }
            }
            label.deploy-choice { input type="checkbox" name="start-empty" checked[draft.start_empty]; "Start services without their earlier data if a volume or folder changes (--start-empty)" }
            .tool-bar {
                button #deploy-plan .primary { "Show the changes" }
                button #deploy-discard type="button" hidden { "Discard the draft" }
                span #deploy-state role="status" {}
            }
        }
        (parts::script("deploy.js"))
    }
}

/// The plan of a draft, with the button that applies it.
pub(super) fn plan(draft: &StackDraft, plan: &ShownPlan, index: u64, saves: bool) -> Markup {
    let class = |line: &str| match line.trim_start().chars().next() {
        Some('+') => "plan-add",
        Some('-') => "plan-remove",
        Some('~') => "plan-change",
        Some('!') => "plan-risk",
        _ => "",
    };
    let details = plan.details();
    // This form is not the editor's. Otherwise Enter in a field would press its button.
    let content = html! {
        @if !details.is_empty() {
            #deploy-changes tabindex="0" {
                @for line in &details { div class=(class(line)) { (line.replace('\n', "\\n")) } }
            }
        }
        @if plan.has_effect() || saves {
            form .tool-bar method="post" action=(action(draft)) {
                (opened_fields(draft))
                @for (path, text) in &draft.texts.others { input type="hidden" name={ "file:" (path) } value=(text); }
                @for (name, value) in [("name", &draft.name), ("file", &draft.texts.file), ("variables", &draft.texts.variables)] {
                    input type="hidden" name=(name) value=(value);
                }
                @if draft.prune { input type="hidden" name="prune"; }
                @if draft.start_empty { input type="hidden" name="start-empty"; }
                @if draft.compose { input type="hidden" name="compose"; }
                button #deploy-apply .primary name="index" value=(index) {
                    @if plan.has_changes() { "Apply these changes" } @else if saves { "Save the texts" } @else { "Run again" }
                }
            }
            @if draft.opened.is_none() { (parts::command(&draft.command(index))) }
        }
    };
    html! {
        @if draft.index.is_some() {
            (parts::notice(Tone::Bad, "Nothing was deployed: the stack or an image has changed since you saw the plan. Read the new plan."))
        }
        (parts::card(&plan.summary(), content))
    }
}

pub(super) fn failure(draft: &StackDraft, error: &DraftError) -> Markup {
    match error {
        DraftError::Refused(why) => parts::notice(
            Tone::Bad,
            html! { #deploy-refusal role="alert" { (parts::sentence(&as_typed(why))) } },
        ),
        DraftError::Problems(problems) => parts::card(
            &format!(
                "Nothing was deployed: {}",
                parts::counted(problems.len(), "problem")
            ),
            html! { ul #deploy-problems { @for each in problems { li { (problem(draft, each)) } } } },
        ),
    }
}

fn problem(draft: &StackDraft, problem: &Problem) -> Markup {
    let others = draft
        .texts
        .others
        .keys()
        .enumerate()
        .map(|(number, path)| (path.as_str(), format!("deploy-file-{number}")));
    let own = [
        (VARIABLES, "deploy-variables".to_owned()),
        (draft.path.as_deref().unwrap_or(FILE), "deploy-file".to_owned()),
    ];
    // Problems name included files by their absolute paths.
    let fitting = own
        .into_iter()
        .chain(others)
        .filter(|(path, _)| std::path::Path::new(&problem.file).ends_with(path));
    let field = fitting.max_by_key(|(path, _)| path.len()).map(|(_, field)| field);
    html! {
        @if let Some(field) = field.filter(|_| problem.line > 0) {
            button type="button" data-field=(field) data-line=(problem.line) data-column=(problem.column) {
                (as_typed(&problem.file)) ":" (problem.line) ":" (problem.column)
            }
        } @else {
            code { (parts::cut(&as_typed(&problem.file))) }
        }
        span {
            @if !problem.path.is_empty() { code { (parts::cut(&problem.path)) } " " }
            (parts::sentence(&as_typed(&problem.message)))
        }
    }
}
