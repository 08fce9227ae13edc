//! The container that wrote a line, as other systems see it.

use std::collections::BTreeMap;

use model::template::LogTagFacts;
use runtime::{ContainerInfo, LogLine, LogStream};

use crate::container_labels::{
    IMAGE_ID_LABEL, IMAGE_LABEL, NAME_LABEL, is_host_container, shown_id, without_own,
};

/// The container that wrote a line.
pub(super) struct LogSource {
    /// Full ID of the container, as clients see it.
    pub(super) id: String,
    pub(super) name: String,
    pub(super) image: String,
    pub(super) image_id: String,
    pub(super) command: String,
    pub(super) created_ms: u64,
    /// Name of this host.
    pub(super) hostname: String,
    /// Text that marks the lines of the container (option `tag`).
    pub(super) tag: String,
    /// Labels of the container that the option `labels` names.
    pub(super) extra: BTreeMap<String, String>,
}

/// Whether a line comes from the standard error of the program.
pub(super) fn is_error(line: &LogLine) -> bool {
    line.stream == LogStream::Stderr
}

/// Whether a line has no text. Syslog and GELF have no messages for such lines.
pub(super) fn is_empty(line: &LogLine) -> bool {
    matches!(line.text[..], [] | [b'\n'])
}

/// The text of a line without its newline. Bytes that are no UTF-8 are replaced.
pub(super) fn text(line: &LogLine) -> String {
    let bytes = line.text.strip_suffix(b"\n").unwrap_or(&line.text);
    String::from_utf8_lossy(bytes).into_owned()
}

impl LogSource {
    pub(super) fn new(info: &ContainerInfo, options: &BTreeMap<String, String>, hostname: &str) -> Self {
        let label = |key: &str| info.labels.get(key).cloned().unwrap_or_default();
        let mut labels = without_own(info.labels.clone());
        if is_host_container(&info.id) {
            labels.remove(NAME_LABEL);
        }
        let wanted = options.get("labels").map(String::as_str).unwrap_or_default();
        let extra = wanted
            .split(',')
            .filter_map(|key| Some((key.to_owned(), labels.get(key)?.clone())));
        let extra = extra.collect();
        let facts = LogTagFacts {
            id: shown_id(&info.id),
            name: info.labels.get(NAME_LABEL).unwrap_or(&info.id).clone(),
            image: label(IMAGE_LABEL),
            image_id: label(IMAGE_ID_LABEL),
            command: info.argv.join(" "),
            hostname: hostname.to_owned(),
            labels,
        };
        let tag = options.get("tag").filter(|tag| !tag.is_empty());
        let tag = tag.map_or("{{.ID}}", String::as_str);
        Self {
            // New specs with such a tag are refused. The lines of older containers are still delivered.
            tag: facts.expand(tag).unwrap_or_else(|_| tag.to_owned()),
            id: facts.id,
            name: facts.name,
            image: facts.image,
            image_id: facts.image_id,
            command: facts.command,
            created_ms: info.created_ms,
            hostname: facts.hostname,
            extra,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use runtime::ContainerState;

    use super::*;

    /// A source for tests of the drivers.
    pub(in crate::log_delivery) fn source(options: &[(&str, &str)]) -> LogSource {
        let labels = [
            (NAME_LABEL, "web.1.abc"),
            (IMAGE_LABEL, "web:v1"),
            (IMAGE_ID_LABEL, "sha256:0123456789abcdef"),
            ("tier", "front"),
            ("com.docker.swarm.service.name", "web"),
        ];
        let info = ContainerInfo {
            id: "0123456789abcdef".into(),
            argv: vec!["httpd".into(), "-f".into()],
            labels: labels.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
            created_ms: 1_000,
            started_ms: 2_000,
            state: ContainerState::Running { pid: 1 },
        };
        let options = options.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        LogSource::new(&info, &options.collect(), "h1")
    }

    /// A line for tests of the drivers.
    pub(in crate::log_delivery) fn line(stream: LogStream, text: &str) -> LogLine {
        LogLine {
            time_ns: 1_700_000_000_123_456_789,
            stream,
            text: text.as_bytes().to_vec(),
        }
    }

    #[test]
    fn a_tag_may_contain_facts_about_the_container() {
        for (tag, expected) in [
            (None, "0123456789ab"),
            (
                Some("{{.ImageName}}/{{.Name}}/{{ .ID }}"),
                "web:v1/web.1.abc/0123456789ab",
            ),
            (Some("{{.Other}}"), "{{.Other}}"),
            (Some("plain"), "plain"),
            (
                Some(r#"{{index .ContainerLabels "com.docker.swarm.service.name"}}"#),
                "web",
            ),
            (
                Some("{{upper .ContainerLabels.tier}}{{.ContainerLabels.none}}"),
                "FRONT",
            ),
        ] {
            let options: Vec<_> = tag.map(|tag| ("tag", tag)).into_iter().collect();
            assert_eq!(source(&options).tag, expected);
        }
        assert_eq!(
            source(&[("labels", "tier,missing")]).extra,
            [("tier".to_owned(), "front".to_owned())].into()
        );
    }
}
