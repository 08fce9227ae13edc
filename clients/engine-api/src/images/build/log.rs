//! The progress of a build, in the lines of Docker's classic builder.

use std::collections::BTreeSet;

use model::spec::ImageRef;
use proto::host::build_step::State;
use proto::host::{BuildStep, ImageEvent};
use serde_json::{Value, json};

use super::super::answer::stream;
use super::super::progress::short;

/// Converts the events of one build.
pub(super) struct BuildLog {
    /// Only the ID of the image is printed.
    is_quiet: bool,
    /// Running steps that no instruction of the Dockerfile caused. Their output is not printed.
    internal: BTreeSet<u32>,
}

/// The line of a step such as `[build 2/3] RUN make`; `None` if the step does not belong to an instruction.
fn instruction(title: &str) -> Option<String> {
    let (place, instruction) = title.strip_prefix('[')?.split_once("] ")?;
    let (number, total) = place.rsplit(' ').next()?.split_once('/')?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    (is_number(number) && is_number(total)).then(|| format!("Step {number}/{total} : {instruction}"))
}

impl BuildLog {
    pub(super) fn new(is_quiet: bool) -> Self {
        Self {
            is_quiet,
            internal: BTreeSet::new(),
        }
    }

    pub(super) fn lines(&mut self, event: &ImageEvent) -> Vec<Value> {
        if !event.image_id.is_empty() {
            return self.built(event);
        }
        let step = event.step.as_ref().filter(|_| !self.is_quiet);
        step.and_then(|step| self.step(step)).into_iter().collect()
    }

    fn step(&mut self, step: &BuildStep) -> Option<Value> {
        match step.state() {
            State::Started => Some(stream(&instruction(&step.text).unwrap_or_else(|| {
                self.internal.insert(step.number);
                format!(" ---> {}", step.text)
            }))),
            State::Cached => Some(stream(" ---> Using cache")),
            State::Output if self.internal.contains(&step.number) => None,
            State::Output => Some(stream(step.text.trim_end_matches('\n'))),
            State::Done => {
                self.internal.remove(&step.number);
                None
            }
            // The error of the whole build has the cause as well.
            State::Failed | State::Unknown => None,
        }
    }

    /// The last lines. Python's client finds the image by the words in front of its ID.
    fn built(&self, event: &ImageEvent) -> Vec<Value> {
        if self.is_quiet {
            return vec![stream(&event.image_id)];
        }
        let mut lines = vec![
            json!({"aux": {"ID": event.image_id}}),
            stream(&format!("Successfully built {}", short(&event.image_id))),
        ];
        let names = event.references.iter();
        lines.extend(
            names.map(|name| stream(&format!("Successfully tagged {}", ImageRef::parse(name).key()))),
        );
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events() -> Vec<ImageEvent> {
        let step = |number, state: State, text: &str| ImageEvent {
            step: Some(BuildStep {
                number,
                state: state.into(),
                text: text.into(),
                after_ms: 0,
            }),
            ..ImageEvent::default()
        };
        vec![
            step(1, State::Started, "[internal] pull busybox"),
            step(1, State::Output, "hidden"),
            step(1, State::Done, ""),
            step(2, State::Started, "[1/3] FROM busybox"),
            step(2, State::Done, ""),
            step(3, State::Started, "[stage-0 2/3] RUN [ -e /a ] && make"),
            step(3, State::Output, "50 %\r100 %\n"),
            step(3, State::Output, ""),
            step(3, State::Done, ""),
            step(4, State::Started, "[3/3] COPY a b"),
            step(4, State::Cached, ""),
            ImageEvent {
                image_id: format!("sha256:{}", "ab".repeat(32)),
                references: vec!["shop/web".into(), "busybox:1".into()],
                ..ImageEvent::default()
            },
        ]
    }

    fn lines(is_quiet: bool) -> Vec<Value> {
        let mut log = BuildLog::new(is_quiet);
        events().iter().flat_map(|event| log.lines(event)).collect()
    }

    #[test]
    fn a_build_reads_as_in_docker() {
        let id = format!("sha256:{}", "ab".repeat(32));
        let wanted = [
            stream(" ---> [internal] pull busybox"),
            stream("Step 1/3 : FROM busybox"),
            stream("Step 2/3 : RUN [ -e /a ] && make"),
            stream("50 %\r100 %"),
            stream(""),
            stream("Step 3/3 : COPY a b"),
            stream(" ---> Using cache"),
            json!({"aux": {"ID": id}}),
            stream("Successfully built abababababab"),
            stream("Successfully tagged shop/web:latest"),
            stream("Successfully tagged busybox:1"),
        ];
        assert_eq!(lines(false), wanted);
        assert_eq!(lines(true), [stream(&id)]);
    }
}
