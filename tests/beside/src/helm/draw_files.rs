//! Draws a chart or a folder of manifests, with the habits of published ones.
//!
//! Each object has a file and each variable a line, so that commands can name them and a life can shrink.

use super::life::{Files, KUSTOMIZATION};
use super::player::{AROUND_PASSWORD, PASSWORD_LENGTH, PEERS};
use crate::dice::Dice;
use crate::registry::ADDRESS;

/// The facts that charts ask Helm for, with their chances. Each is rare, so that one difference does not hide the others.
const FACTS: [(usize, &str, &str); 8] = [
    (
        50,
        "RELEASE",
        "{{ .Release.Name }} in {{ .Release.Namespace }} by {{ .Release.Service }}",
    ),
    (12, "UPGRADE", "{{ .Release.IsUpgrade }}"),
    (10, "REVISION", "{{ .Release.Revision }}"),
    (
        30,
        "MODERN",
        r#"{{ semverCompare ">=1.25-0" .Capabilities.KubeVersion.Version }}"#,
    ),
    (30, "POLICY", r#"{{ .Capabilities.APIVersions.Has "policy/v1" }}"#),
    (
        20,
        "OPENSHIFT",
        r#"{{ .Capabilities.APIVersions.Has "route.openshift.io/v1" }}"#,
    ),
    (
        8,
        "INGRESS",
        r#"{{ .Capabilities.APIVersions.Has "networking.k8s.io/v1/Ingress" }}"#,
    ),
    (
        8,
        "GATEWAY",
        r#"{{ .Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1" }}"#,
    ),
];
const HOOK_EVENTS: [&str; 10] = [
    "pre-install",
    "post-install",
    "pre-upgrade",
    "post-upgrade",
    "pre-install,pre-upgrade",
    "post-install,post-upgrade",
    "post-install,pre-upgrade",
    "post-install,post-upgrade,post-rollback",
    "pre-delete",
    "post-rollback",
];
const VALUES: &str = "\
mode: plain
color: red
tag: 1
replicas: 1
password: ''
exitCode: 0
claim: data
global: {zone: east}
cache: {enabled: true}
";
const CLAIM_SPEC: &str = "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";

/// The template of a pod. Its lists hold YAML in one line.
#[derive(Default)]
struct Pod {
    subject: &'static str,
    tag: &'static str,
    /// The exit code of a job.
    code: Option<&'static str>,
    labels: Vec<&'static str>,
    annotations: Vec<&'static str>,
    variables: Vec<String>,
    mounts: Vec<&'static str>,
    volumes: Vec<String>,
}

impl Pod {
    fn new(subject: &'static str) -> Self {
        Self {
            subject,
            tag: "1",
            ..Self::default()
        }
    }

    fn variable(mut self, name: &str, value: &str) -> Self {
        self.variables
            .push(format!("{{name: APP_{name}, value: '{value}'}}"));
        self
    }

    fn read_secret(&mut self, key: &str) {
        self.variables.push(format!(
            "{{name: APP_{}, valueFrom: {{secretKeyRef: {{name: login, key: {key}}}}}}}",
            key.to_uppercase()
        ));
    }

    fn read_config(&mut self, dice: &mut Dice) {
        if dice.percent(50) {
            self.variables
                .push("{name: APP_COLOR, valueFrom: {configMapKeyRef: {name: settings, key: color}}}".into());
        } else {
            // Without `subPath`, the kubelet renews the file at a time of its own.
            self.mounts
                .push("{name: settings, mountPath: /in/color, subPath: color}");
            self.volumes
                .push("{name: settings, configMap: {name: settings}}".into());
        }
    }

    fn mount_data(&mut self, source: Option<&str>) {
        self.mounts.push("{name: data, mountPath: /data/store}");
        self.volumes
            .extend(source.map(|source| format!("{{name: data, {source} }}")));
    }

    fn template(&self) -> String {
        let Self { subject, tag, .. } = self;
        let serve = format!("echo {subject} >/own/index.html; busybox httpd -p 8080 -h /own");
        let (policy, command) = match self.code {
            Some(code) => ("Never", format!("args: [once, {subject}, '{code}']")),
            None => (
                "Always",
                format!("command: [sh, -c, '{serve}; exec /bin/app serve {subject}']"),
            ),
        };
        [
            "  template:\n    metadata:\n".to_owned(),
            block(
                6,
                "labels",
                "  ",
                &[&[format!("app: {subject}").as_str()], &self.labels[..]].concat(),
            ),
            block(6, "annotations", "  ", &self.annotations),
            format!("    spec:\n      restartPolicy: {policy}\n"),
            block(6, "volumes", "- ", &self.volumes),
            "      containers:\n      - name: main\n".to_owned(),
            format!("        image: '{ADDRESS}/app:{tag}'\n        {command}\n"),
            block(8, "env", "- ", &self.variables),
            block(8, "volumeMounts", "- ", &self.mounts),
        ]
        .concat()
    }

    fn workload(&self, kind: &str, name: &str, replicas: &str) -> String {
        let selector = format!("{{matchLabels: {{app: {}}}}}", self.subject);
        head("apps/v1", kind, name)
            + &format!("spec:\n  replicas: {replicas}\n  selector: {selector}\n")
            + &self.template()
    }

    fn job(mut self, name: &str, code: &'static str, annotations: &[String]) -> String {
        self.code = Some(code);
        head("batch/v1", "Job", name)
            + &block(2, "annotations", "  ", annotations)
            + "spec:\n  backoffLimit: 0\n"
            + &self.template()
    }

    /// The name begins like a chosen host name, so the host names of the members are compared.
    fn database(mut self) -> String {
        self.mount_data(None);
        self.workload("StatefulSet", "host-db", "1")
            + "  serviceName: db\n  volumeClaimTemplates:\n"
            + &format!("  - {{metadata: {{name: data}}, spec: {CLAIM_SPEC}}}\n---\n")
            + &head("v1", "Service", "db")
            + "spec: {clusterIP: None, selector: {app: db}, ports: [{port: 8080}]}\n"
    }
}

fn block(indent: usize, key: &str, bullet: &str, lines: &[impl AsRef<str>]) -> String {
    let key = lines.first().map(|_| format!("{:indent$}{key}:\n", ""));
    let lines = lines
        .iter()
        .map(|line| format!("{:indent$}{bullet}{}\n", "", line.as_ref()));
    key.into_iter().chain(lines).collect()
}

fn head(api: &str, kind: &str, name: &str) -> String {
    format!("apiVersion: {api}\nkind: {kind}\nmetadata:\n  name: {name}\n")
}

fn service(name: &str, subject: &str) -> String {
    head("v1", "Service", name)
        + &format!("spec: {{selector: {{app: {subject}}}, ports: [{{port: 80, targetPort: 8080}}]}}\n")
}

fn config(color: &str) -> String {
    head("v1", "ConfigMap", "settings") + &format!("data:\n  color: {color}\n")
}

fn claim(name: &str, annotations: &[&str]) -> String {
    head("v1", "PersistentVolumeClaim", name)
        + &block(2, "annotations", "  ", annotations)
        + &format!("spec: {CLAIM_SPEC}\n")
}

fn only_if(condition: &str, object: &str) -> String {
    ["{{- if ", condition, " }}\n", object, "{{- end }}\n"].concat()
}

fn generated_secret(dice: &mut Dice) -> String {
    let mut text = format!("{{{{- $password := randAlphaNum {PASSWORD_LENGTH} }}}}\n");
    if dice.percent(70) {
        text += "{{- with lookup \"v1\" \"Secret\" .Release.Namespace \"login\" }}\n";
        text += "{{- $password = b64dec .data.password }}\n";
        // The charts of Bitnami do this.
        if dice.percent(50) {
            text += "{{- else }}\n";
            text += &only_if(
                "and .Release.IsUpgrade (not .Values.password)",
                "{{- fail \"give the current password\" }}\n",
            );
        }
        text += "{{- end }}\n";
    }
    text + "{{- $password = .Values.password | default $password }}\n"
        + &head("v1", "Secret", "login")
        + "data:\n  password: {{ b64enc $password }}\n"
}

fn draw_jobs(dice: &mut Dice, add: &mut impl FnMut(&str, String)) {
    let pod = |subject| Pod::new(subject).variable("VERSION", "{{ .Chart.Version }}");
    if dice.percent(55) {
        let policy = dice.pick(&["before-hook-creation", "before-hook-creation,hook-succeeded"]);
        let annotations = [
            format!("helm.sh/hook: {}", dice.pick(&HOOK_EVENTS)),
            format!("helm.sh/hook-delete-policy: {policy}"),
        ];
        let name = if dice.percent(15) {
            "hook-{{ randAlpha 5 | lower }}"
        } else {
            "hook"
        };
        add(
            "templates/hook.yaml",
            pod("hook").job(name, "{{ .Values.exitCode }}", &annotations),
        );
    }
    let job = match dice.below(10) {
        0 => only_if(".Release.IsInstall", &pod("fill").job("fill", "0", &[])),
        1 => only_if(
            ".Release.IsUpgrade",
            &pod("migrate").job("migrate", "0", &["helm.sh/hook: pre-upgrade".into()]),
        ),
        2 => pod("migrate").job("migrate-{{ .Release.Revision }}", "0", &[]),
        3 => pod("check").job("check", "0", &["helm.sh/hook: test".into()]),
        _ => return,
    };
    add("templates/job.yaml", job);
}

pub(super) fn draw_chart(dice: &mut Dice) -> Files {
    let mut files = Files::new();
    let mut add = |name: &str, text: String| drop(files.insert(name.to_owned(), text));
    let about = |name| format!("apiVersion: v2\nname: {name}\nversion: 1.0.0\n");
    let (mut chart, mut peers) = (about("store"), Vec::new());
    let mut web = Pod::new("web")
        .variable("VERSION", "{{ .Chart.Version }}")
        .variable("MODE", r#"{{ required "give a mode" .Values.mode }}"#);
    let mut db = Pod::new("db");
    web.tag = "{{ .Values.tag }}";
    for (chance, name, value) in FACTS {
        if dice.percent(chance) {
            web = web.variable(name, value);
        }
    }
    match dice.below(14) {
        0 => web.labels.push("date: '{{ now | unixEpoch }}'"),
        1 => web.annotations.push("roll: '{{ randAlphaNum 8 }}'"),
        2..5 => db.labels.push("chart: '{{ .Chart.Name }}-{{ .Chart.Version }}'"),
        _ => {}
    }
    if dice.percent(50) {
        add("templates/config.yaml", config("{{ .Values.color }}"));
        web.read_config(dice);
        if dice.percent(80) {
            web.annotations
                .push(r#"checksum: '{{ include (print .Template.BasePath "/config.yaml") . | sha256sum }}'"#);
        }
    }
    if dice.percent(60) {
        let mut secret = generated_secret(dice);
        if dice.percent(35) {
            let (start, end) = AROUND_PASSWORD;
            secret += &format!("  url: {{{{ print {start:?} $password {end:?} | b64enc }}}}\n");
            web.read_secret("url");
        } else {
            web.read_secret("password");
        }
        db.read_secret("password");
        add("templates/credentials.yaml", secret);
    }
    if dice.percent(60) {
        let keep = dice.percent(30).then_some("helm.sh/resource-policy: keep");
        add(
            "templates/claim.yaml",
            only_if(
                ".Values.persistence",
                &claim("{{ .Values.claim }}", keep.as_slice()),
            ),
        );
        web.mount_data(Some(concat!(
            "{{ if .Values.persistence }}persistentVolumeClaim: {claimName: {{ .Values.claim }} }",
            "{{ else }}emptyDir: {}{{ end }}"
        )));
    }
    if dice.percent(40) {
        add("templates/db.yaml", db.database());
        peers.push(dice.pick(&[
            "db:8080",
            "host-db-0.db.{{ .Release.Namespace }}.svc.cluster.local:8080",
        ]));
    }
    if dice.percent(40) {
        chart += "dependencies: [{name: cache, version: '*', condition: cache.enabled}]\n";
        let cache = Pod::new("cache")
            .variable("SIZE", "{{ .Values.size }}")
            .variable("ZONE", "{{ .Values.global.zone }}");
        let name = "{{ .Release.Name }}-{{ .Chart.Name }}";
        add("charts/cache/Chart.yaml", about("cache"));
        add("charts/cache/values.yaml", "size: small\n".into());
        add(
            "charts/cache/templates/cache.yaml",
            cache.workload("Deployment", name, "1"),
        );
        add("charts/cache/templates/service.yaml", service(name, "cache"));
        peers.push(dice.pick(&[
            "{{ .Release.Name }}-cache",
            "{{ .Release.Name }}-cache.{{ .Release.Namespace }}.svc",
        ]));
    }
    draw_jobs(dice, &mut add);
    let web = web.variable(PEERS, &peers.join(" "));
    add(
        "templates/web.yaml",
        web.workload("Deployment", "{{ .Release.Name }}-web", "{{ .Values.replicas }}"),
    );
    add("Chart.yaml", chart);
    add(
        "values.yaml",
        format!("{VALUES}persistence: {}\n", dice.percent(50)),
    );
    add("production.yaml", "mode: production\npersistence: true\n".into());
    add("mode.txt", "from-file".into());
    files
}

/// kubectl reads a folder in the order of the names, so the inputs of a pod come before it.
pub(super) fn draw_manifests(dice: &mut Dice) -> Files {
    let mut files = Files::new();
    let mut add = |name: &str, text: String| drop(files.insert(name.to_owned(), text));
    let pod = |subject| Pod::new(subject).variable("VERSION", "1.0.0");
    let (mut web, mut peers) = (pod("web"), vec!["api"]);
    if dice.percent(40) {
        add("config.yaml", config("red-1.0.0"));
        web.read_config(dice);
    }
    if dice.percent(30) {
        add(
            "credentials.yaml",
            head("v1", "Secret", "login") + "stringData: {password: word-1.0.0}\n",
        );
        web.read_secret("password");
    }
    if dice.percent(40) {
        add("claim.yaml", claim("data", &[]));
        web.mount_data(Some("persistentVolumeClaim: {claimName: data}"));
    }
    if dice.percent(30) {
        add("db.yaml", pod("db").database());
        peers.push("host-db-0.db:8080");
    }
    if dice.percent(30) {
        add("job.yaml", Pod::new("fill").job("fill", "0", &[]));
    }
    add("web.yaml", web.workload("Deployment", "web", "1"));
    add("service.yaml", service("api", "web"));
    add(
        "worker.yaml",
        pod("worker")
            .variable(PEERS, &peers.join(" "))
            .workload("Deployment", "worker", "1"),
    );
    files
}

/// Makes the manifests the resources of a kustomization. The name of a generated ConfigMap changes with its data.
pub(super) fn kustomize(dice: &mut Dice, files: &mut Files) {
    let mut text = String::new();
    if files.remove("config.yaml").is_some() {
        text += "configMapGenerator: [{name: settings, literals: [color=red-1.0.0]}]\n";
    }
    if dice.percent(50) {
        text += &format!("images: [{{name: '{ADDRESS}/app', newTag: '2'}}]\n");
    }
    text += &block(0, "resources", "- ", &Vec::from_iter(files.keys()));
    files.insert(KUSTOMIZATION.to_owned(), text);
}

/// Whether the other files work without this one.
pub(super) fn is_optional(path: &str) -> bool {
    ["web", "worker", "db", "cache", "service", "job", "hook"]
        .iter()
        .any(|name| path.ends_with(&format!("{name}.yaml")))
}
