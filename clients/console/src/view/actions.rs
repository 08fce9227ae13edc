//! The buttons that change something. Each opens a form that says what will happen, and shows the command that does the same.
//!
//! Rights and states decide only which buttons appear. The daemon decides whether an action is carried out.

use maud::{Html as Markup, html};
use model::access::{Rights, Role};
use model::object::{Availability, Node, Service, UpdateState};
use model::spec::ServiceMode;
use proto::control::{StackHistoryReply, Steer};
use proto::types::RevisionKind;

use super::parts;

/// Something that a visitor can do with one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PageAction {
    Scale,
    Restart,
    RollBackService,
    Steer(Steer),
    RunJob,
    RollBackStack,
    StopStack,
    StartStack,
    Unfollow,
    TestReceiver,
    RemoveReceiver,
    Drain,
    Activate,
    Revoke,
    RemoveService,
    RemoveStack,
    Volume(VolumeAction),
}

/// Work on a volume, which goes on after its call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VolumeAction {
    BackUp,
    Restore,
    Move,
    Promote,
}

/// The URL and the words of an action. `{}` stands for the name of the object.
pub(crate) struct ActionWords {
    pub(crate) action: PageAction,
    /// The path of the action is `/SECTION/NAME/VERB`.
    pub(crate) section: &'static str,
    pub(crate) verb: &'static str,
    pub(crate) label: &'static str,
    /// Whether the action stops tasks or shuts somebody out.
    is_disruptive: bool,
    command: &'static str,
    effect: &'static str,
    /// Empty: the next page follows the work, and tells its result.
    done: &'static str,
}

/// All actions.
#[rustfmt::skip]
pub(crate) static ACTIONS: [ActionWords; 23] = [
    ActionWords { action: PageAction::Scale, section: "services", verb: "scale", label: "Scale", is_disruptive: false,
        command: "service scale {}", effect: "A lower number stops tasks of {}.", done: "The service {} has the new number of replicas." },
    ActionWords { action: PageAction::Restart, section: "services", verb: "restart", label: "Restart", is_disruptive: true,
        command: "service restart {}", effect: "A rollout restarts all tasks of {}. A stopped service starts.", done: "The restart of {} has begun." },
    ActionWords { action: PageAction::RollBackService, section: "services", verb: "rollback", label: "Roll back", is_disruptive: true,
        command: "service rollback {}", effect: "A rollout returns the tasks of {} to an earlier revision.", done: "The rollback of {} has begun." },
    ActionWords { action: PageAction::Steer(Steer::Pause), section: "services", verb: "pause", label: "Pause", is_disruptive: false,
        command: "service pause {}", effect: "The rollout of {} replaces no further task.", done: "The rollout of {} is paused." },
    ActionWords { action: PageAction::Steer(Steer::Resume), section: "services", verb: "resume", label: "Resume", is_disruptive: false,
        command: "service resume {}", effect: "The rollout of {} continues. Earlier failures do not count.", done: "The rollout of {} continues." },
    ActionWords { action: PageAction::Steer(Steer::Promote), section: "services", verb: "promote", label: "Promote", is_disruptive: false,
        command: "service promote {}", effect: "All other tasks of {} get the revision of the canaries.", done: "The canaries of {} were promoted." },
    ActionWords { action: PageAction::Steer(Steer::Abort), section: "services", verb: "abort", label: "Abort", is_disruptive: true,
        command: "service abort {}", effect: "The rollout ends, and {} returns to its previous revision.", done: "The rollout of {} was aborted." },
    ActionWords { action: PageAction::RunJob, section: "services", verb: "run", label: "Run now", is_disruptive: false,
        command: "service run {}", effect: "A further run of the job {} starts.", done: "A run of {} has started." },
    ActionWords { action: PageAction::RollBackStack, section: "stacks", verb: "rollback", label: "Roll back", is_disruptive: true,
        command: "stack rollback {}", effect: "All services, networks, secrets and configs of {} return to an earlier revision. The data in volumes stays as it is.",
        done: "The rollback of {} has begun." },
    ActionWords { action: PageAction::StopStack, section: "stacks", verb: "stop", label: "Stop", is_disruptive: true,
        command: "compose -p {} stop", done: "The stop of {} has begun.",
        effect: "The services of {} stop, each before those that it depends on. Their settings and volumes stay." },
    ActionWords { action: PageAction::StartStack, section: "stacks", verb: "start", label: "Start", is_disruptive: false,
        command: "compose -p {} start", done: "The start of {} has begun.",
        effect: "The chosen services of {} start if they are stopped or have ended. Running tasks stay." },
    ActionWords { action: PageAction::Unfollow, section: "stacks", verb: "unfollow", label: "Unfollow", is_disruptive: true,
        command: "stack unfollow {}", done: "The stack {} follows no repository any more.",
        effect: "New commits no longer reach {}, and the options of its following are forgotten. Its own services and secrets stay." },
    ActionWords { action: PageAction::TestReceiver, section: "receivers", verb: "test", label: "Test", is_disruptive: false,
        command: "notify test {}", effect: "The receiver {} gets a test message.", done: "The receiver {} has accepted the test." },
    ActionWords { action: PageAction::RemoveReceiver, section: "receivers", verb: "remove", label: "Remove", is_disruptive: true,
        command: "notify rm {}", effect: "The receiver {} gets no more messages, and its address is forgotten.", done: "The receiver {} is removed." },
    ActionWords { action: PageAction::Drain, section: "nodes", verb: "drain", label: "Drain", is_disruptive: true,
        command: "node drain {}", effect: "The node {} gets no new tasks, and its tasks leave for the nodes that can take them.", done: "The drain of {} has begun." },
    ActionWords { action: PageAction::Activate, section: "nodes", verb: "activate", label: "Activate", is_disruptive: false,
        command: "node update --availability active {}", effect: "The node {} takes new tasks again.", done: "The node {} takes tasks again." },
    ActionWords { action: PageAction::Revoke, section: "tokens", verb: "revoke", label: "Revoke", is_disruptive: true,
        command: "token rm {}", effect: "The token ends at once, with its open connections and all tokens that were made from it.", done: "The token was revoked." },
    ActionWords { action: PageAction::RemoveService, section: "services", verb: "remove", label: "Remove", is_disruptive: true,
        command: "service rm {}", done: "The service {} is removed. Its tasks stop in the background.",
        effect: "All tasks of {} stop, and the files in their containers are lost. Named volumes keep their data." },
    ActionWords { action: PageAction::RemoveStack, section: "stacks", verb: "remove", label: "Remove", is_disruptive: true,
        command: "stack rm {}", done: "The stack {} is removed. Its tasks stop in the background.",
        effect: "All services, networks, secrets and configs of {} are removed, and the files in its containers are lost. Named volumes keep their data." },
    ActionWords { action: PageAction::Volume(VolumeAction::BackUp), section: "volumes", verb: "backup", label: "Back up", is_disruptive: false,
        command: "volume backup {}", done: "",
        effect: "The tasks that use {} pause for a moment, and its contents go to the repository of its backups." },
    ActionWords { action: PageAction::Volume(VolumeAction::Restore), section: "volumes", verb: "restore", label: "Restore", is_disruptive: true,
        command: "volume restore {}", done: "",
        effect: "The tasks that use {} restart with earlier contents, which lack all later writes." },
    ActionWords { action: PageAction::Volume(VolumeAction::Move), section: "volumes", verb: "move", label: "Move", is_disruptive: true,
        command: "volume move {}", done: "",
        effect: "The files of {} are copied while its tasks run. The tasks stop for the last changes, and start on the new node. After a failure, the volume stays where it is." },
    ActionWords { action: PageAction::Volume(VolumeAction::Promote), section: "volumes", verb: "promote", label: "Promote", is_disruptive: true,
        command: "volume promote --accept-loss {}", done: "",
        effect: "A copy takes over {}, and the writes that it lacks are given up. If the old node returns, it keeps its files as a diverged copy." },
];

/// An action on one object.
pub(crate) struct ActionOrder {
    pub(crate) words: &'static ActionWords,
    /// The name or ID by which the daemon finds the object.
    pub(crate) reference: String,
    /// The name by which people know the object.
    pub(crate) name: String,
    /// The number of replicas, or the revision; absent: it is not chosen yet, or the revision is the previous one.
    pub(crate) number: Option<u64>,
    /// The end of the command, quoted and with a space before it.
    pub(crate) arguments: String,
    /// The query of the page that shows the result.
    pub(crate) query: String,
}

/// Quotes a word for a shell, because visitors paste the commands.
pub(crate) fn quoted(word: &str) -> String {
    if !word.is_empty()
        && word
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.:@+=,".contains(&byte))
    {
        return word.into();
    }
    format!("'{}'", client::words::one_line(word).replace('\'', r"'\''"))
}

impl ActionOrder {
    /// Describes an action on the object with this name.
    pub(crate) fn new(action: PageAction, name: &str, number: Option<u64>) -> Self {
        let words = ACTIONS.iter().find(|words| words.action == action);
        Self {
            words: words.expect("each action has a row"),
            reference: name.into(),
            name: name.into(),
            number,
            arguments: String::new(),
            query: String::new(),
        }
    }

    /// The name of the form's field with [`ActionOrder::number`].
    pub(crate) fn field(&self) -> &'static str {
        if self.words.action == PageAction::Scale {
            "replicas"
        } else {
            "to"
        }
    }

    /// The path of the page that shows the object.
    pub(crate) fn page(&self) -> String {
        match self.words.action {
            PageAction::Revoke => "/access".into(),
            PageAction::TestReceiver | PageAction::RemoveReceiver => "/notifications".into(),
            _ => parts::path(self.words.section, &self.reference),
        }
    }

    fn path(&self) -> String {
        format!(
            "{}/{}",
            parts::path(self.words.section, &self.reference),
            self.words.verb
        )
    }

    /// The command that does the same.
    pub(crate) fn command(&self) -> Markup {
        let name = quoted(if self.words.action == PageAction::Revoke {
            &self.reference
        } else {
            &self.name
        });
        let object = match (self.words.action, self.number) {
            (PageAction::Scale, None) => format!("{name}=REPLICAS"),
            (PageAction::Scale, Some(replicas)) => format!("{name}={replicas}"),
            (PageAction::RollBackService | PageAction::RollBackStack, Some(to)) => {
                format!("--to {to} {name}")
            }
            _ => name,
        };
        parts::command(&format!(
            "rswarm {}{}",
            self.words.command.replace("{}", &object),
            self.arguments
        ))
    }

    /// The form that confirms the action, with further fields or explanations.
    pub(crate) fn form(&self, more: Markup) -> Markup {
        html! {
            form method="post" action=(self.path()) {
                p { (self.words.effect.replace("{}", &self.name)) }
                @if let Some(number) = self.number { input type="hidden" name=(self.field()) value=(number); }
                (more)
                (self.command())
                button class=(if self.words.is_disruptive { "danger" } else { "primary" }) { (self.words.label) }
            }
        }
    }

    /// Names the revision to which a rollback or an abort returns a service. A rollback keeps that revision, whatever changes later.
    pub(crate) fn name_target(&mut self, service: &Service) -> Markup {
        let previous = service.previous_spec.as_ref().map(|_| service.previous_number());
        let number = match self.words.action {
            PageAction::RollBackService => {
                self.number = self.number.or(previous);
                self.number
            }
            PageAction::Steer(Steer::Abort) => previous,
            _ => None,
        };
        let Some((number, spec)) = number.and_then(|number| Some((number, service.revision(number)?))) else {
            return html! {};
        };
        let words = parts::sentence(&client::status::rollback_target(service, number, spec));
        html! { @if service.failed_versions.contains(&number) { (parts::notice(parts::Tone::Bad, words)) } @else { p { strong { (words) } } } }
    }

    /// The message that the action was carried out.
    pub(crate) fn receipt(&self, warnings: &[String]) -> Markup {
        let done = html! { p { (self.words.done.replace("{}", &self.name)) } (self.command()) };
        receipt((!self.words.done.is_empty()).then_some(done), warnings)
    }

    /// The field in which the visitor types the name of the object.
    pub(crate) fn name_field(&self, is_required: bool) -> Markup {
        html! { label.field {
            span { "Type " strong { (self.name) } " to confirm" }
            input type="text" name="confirm" required[is_required] autocomplete="off" autocapitalize="off" spellcheck="false";
        } }
    }

    /// A button that opens the form.
    fn button(&self, more: Markup) -> Markup {
        // The forms of these actions need a preview from the daemon, so they have pages of their own.
        if matches!(self.words.action, PageAction::Drain | PageAction::RollBackService) {
            return html! { a.button id={ "action-" (self.words.verb) } href=(self.path()) { (self.words.label) } };
        }
        html! {
            details.action id={ "action-" (self.words.verb) } name="action" { summary.button { (self.words.label) } (self.form(more)) }
        }
    }

    /// A link to a page with the form. It is for tables, which would cut an opened form off.
    pub(crate) fn link(&self) -> Markup {
        let query = self.number.map(|number| format!("?{}={number}", self.field()));
        html! { a href={ (self.path()) (query.unwrap_or_default()) } { (self.words.label) "…" } }
    }
}

/// The message that something is done, with the warnings of the daemon.
pub(crate) fn receipt(done: Option<Markup>, warnings: &[String]) -> Markup {
    html! {
        #receipt role="status" {
            @if let Some(done) = done { (parts::notice(parts::Tone::Good, done)) }
            @for warning in warnings { (parts::notice(parts::Tone::Warn, parts::sentence(warning))) }
        }
    }
}

/// The field for the number of replicas.
pub(crate) fn replicas_field(present: Option<u32>) -> Markup {
    html! { label.field { "Replicas" input type="number" name="replicas" min="0" required value=[present]; } }
}

fn service_button(action: PageAction, service: &Service) -> Markup {
    let mut order = ActionOrder::new(action, &service.spec.name, None);
    let more = match (action, &service.spec.mode) {
        (PageAction::Scale, ServiceMode::Replicated { replicas }) => replicas_field(Some(*replicas)),
        _ => order.name_target(service),
    };
    order.button(more)
}

/// The buttons that fit the state of the rollout of a service.
pub(crate) fn of_rollout(service: &Service, rights: &Rights) -> Markup {
    let steers = match service
        .update
        .as_ref()
        .map(|update| (update.state, &update.verdict))
    {
        Some((UpdateState::Updating, _)) => vec![Steer::Pause, Steer::Abort],
        Some((UpdateState::Canary, _)) => vec![Steer::Promote, Steer::Abort],
        Some((UpdateState::Paused, verdict)) if verdict.is_empty() => vec![Steer::Resume, Steer::Abort],
        Some((UpdateState::Paused, _)) => vec![Steer::Resume, Steer::Promote, Steer::Abort],
        Some((UpdateState::RollbackStarted, _)) => vec![Steer::Pause],
        Some((UpdateState::RollbackPaused, _)) => vec![Steer::Resume],
        Some((UpdateState::Completed | UpdateState::RollbackCompleted, _)) | None => Vec::new(),
    };
    html! {
        @if !steers.is_empty() && !service.spec.mode.is_job() && rights.has(Role::Operate, service.owner.as_deref()) {
            .actions { @for steer in steers { (service_button(PageAction::Steer(steer), service)) } }
        }
    }
}

/// The actions that fit the mode of a service.
fn offered(service: &Service) -> Vec<PageAction> {
    if service.spec.mode.is_job() {
        return vec![PageAction::RunJob];
    }
    let mut actions = Vec::from_iter(
        matches!(service.spec.mode, ServiceMode::Replicated { .. }).then_some(PageAction::Scale),
    );
    actions.push(PageAction::Restart);
    if service.previous_spec.is_some() && !service.is_between_specs() {
        actions.push(PageAction::RollBackService);
    }
    actions
}

/// The buttons of a service.
pub(crate) fn of_service(service: &Service, rights: &Rights) -> Markup {
    html! {
        @if rights.has(Role::Operate, service.owner.as_deref()) {
            .actions {
                @for action in offered(service) { (service_button(action, service)) }
                @if rights.has(Role::Deploy, service.owner.as_deref()) {
                    @let page = parts::path("services", &service.spec.name);
                    a.button href={ (page) "/change" } { "Change" }
                    a.button.danger href={ (page) "/remove" } { "Remove" }
                }
            }
        }
    }
}

/// The link that returns a service to one of its revisions.
pub(crate) fn to_service_revision(service: &Service, number: u64, rights: &Rights) -> Markup {
    let is_possible = number != service.spec_version && !service.spec.mode.is_job();
    html! {
        @if is_possible && rights.has(Role::Operate, service.owner.as_deref()) {
            (ActionOrder::new(PageAction::RollBackService, &service.spec.name, Some(number)).link())
        }
    }
}

/// Whether only the history of a stack is left.
pub(crate) fn is_removed(history: &StackHistoryReply) -> bool {
    history
        .revisions
        .last()
        .is_some_and(|last| last.kept_until_ms.is_some())
}

/// The buttons of a stack. A rollback has a page of its own, which shows its plan.
pub(crate) fn of_stack(name: &str, history: &StackHistoryReply, rights: &Rights) -> Markup {
    let (good, is_removed) = (history.good, is_removed(history));
    let mut results = history.revisions.iter().filter_map(|own| own.deploy.as_ref());
    let present = results.rfind(|own| own.kind() != RevisionKind::Other);
    let is_at_good = present.is_some_and(|own| own.revision == good || own.back_to == Some(good));
    let order = ActionOrder::new(PageAction::RollBackStack, name, None);
    html! { @if rights.has(Role::Deploy, Some(name)) { .actions {
        a.button href={ (order.page()) "/source" } { "Source" }
        @if is_removed { a.button.primary href=(order.path()) { "Bring back" } }
        @else if good > 0 && !is_at_good { a.button id="back-to-good" href={ (order.path()) "?to=" (good) } { "Roll back to last good" } }
        @else if history.target > 0 { a.button href=(order.path()) { (order.words.label) } }
        @if !is_removed { a.button.danger href={ (order.page()) "/remove" } { "Remove" } }
    } } }
}

/// The link that returns a stack to one of its revisions.
pub(crate) fn to_stack_revision(name: &str, number: u64, rights: &Rights) -> Markup {
    let order = ActionOrder::new(PageAction::RollBackStack, name, Some(number));
    html! { @if rights.has(Role::Deploy, Some(name)) { (order.link()) } }
}

/// The buttons of a node.
pub(crate) fn of_node(node: &Node, rights: &Rights) -> Markup {
    let button = |action| {
        let reference = node.id.to_string();
        ActionOrder {
            reference,
            ..ActionOrder::new(action, &node.description.hostname, None)
        }
        .button(html! {})
    };
    html! {
        @if rights.is_admin() {
            .actions {
                @if node.spec.availability != Availability::Active { (button(PageAction::Activate)) }
                @if node.spec.availability != Availability::Drain { (button(PageAction::Drain)) }
                a.button #reboot href={ "/reboots/begin?node=" (node.id) } { "Reboot" }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::object::{Meta, UpdateStatus};
    use model::spec::ServiceSpec;

    use super::*;

    #[test]
    fn a_service_has_the_buttons_that_fit_its_state_and_the_role() {
        let mut service = Service::new(model::ServiceId(1), Meta::default(), ServiceSpec::default());
        (service.owner, service.previous_spec) = (Some("shop".into()), Some(service.spec.clone()));
        for (grant, state, wanted) in [
            ("read:*", None, ""),
            ("deploy:blog", None, ""),
            ("operate:shop", None, "scale restart rollback"),
            ("admin", Some(UpdateState::Updating), "pause abort scale restart"),
            ("admin", Some(UpdateState::Canary), "promote abort scale restart"),
            ("admin", Some(UpdateState::RollbackPaused), "resume scale restart"),
        ] {
            service.update = state.map(|state| UpdateStatus::begun(state, model::Timestamp(1), ""));
            let rights = Rights(vec![grant.parse().unwrap()]);
            let html =
                of_rollout(&service, &rights).into_string() + &of_service(&service, &rights).into_string();
            let verbs = html
                .split("id=\"action-")
                .skip(1)
                .filter_map(|rest| rest.split('"').next());
            assert_eq!(Vec::from_iter(verbs).join(" "), wanted, "{grant} {state:?}");
        }
    }

    #[test]
    fn a_way_back_names_its_revision_its_image_and_its_failure() {
        let mut earlier = ServiceSpec::default();
        earlier.task.container.image = "web:2".into();
        let mut service = Service::new(model::ServiceId(1), Meta::default(), ServiceSpec::default());
        (service.spec_version, service.previous_spec) = (3, Some(earlier.into()));
        for (action, is_fixed) in [
            (PageAction::RollBackService, true),
            (PageAction::Steer(Steer::Abort), false),
        ] {
            for failed in [1, 2] {
                service.failed_versions = vec![failed];
                let mut order = ActionOrder::new(action, "web", None);
                let target = order.name_target(&service);
                let html = order.form(target).into_string();
                assert!(html.contains("revision 2 (web:2)"), "{html}");
                assert_eq!(html.contains("which has failed"), failed == 2, "{html}");
                assert_eq!(html.contains(r#"name="to" value="2""#), is_fixed, "{html}");
            }
        }
    }

    #[test]
    fn a_command_can_be_pasted_into_a_shell() {
        for (action, name, number, wanted) in [
            (PageAction::Scale, "web", Some(3), "rswarm service scale web=3<"),
            (
                PageAction::RollBackStack,
                "shop",
                Some(2),
                "rswarm stack rollback --to 2 shop<",
            ),
            (
                PageAction::Drain,
                "a'; b\n<c>",
                None,
                r"rswarm node drain 'a'\''; b &lt;c&gt;'<",
            ),
        ] {
            let html = ActionOrder::new(action, name, number).command().into_string();
            assert!(html.contains(wanted), "{html}");
        }
    }
}
