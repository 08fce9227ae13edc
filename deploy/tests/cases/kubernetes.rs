//! Kubernetes manifests. Each file `kubernetes/NAME.yaml` gives the messages and the stack file in `NAME.txt`.

use std::path::Path;

use deploy::kubernetes::{ManifestOptions, is_manifests};
use deploy::{
    Compose, Files, FolderEntry, Problem, Project, ProjectNode, ReadError, Source, StackEnvironment,
};
use model::spec::{Reading, StackSpec};

const POD: &str =
    "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec:\n  containers:\n  - name: a\n    image: a:1\n";

/// The files that a user writes beside the printed stack file.
struct ValueFiles<'a>(&'a [deploy::kubernetes::ManifestFile]);

impl Files for ValueFiles<'_> {
    fn read(&self, path: &str, _: usize) -> Result<Vec<u8>, ReadError> {
        let found = self.0.iter().find(|file| match file.section {
            "secrets" => path == format!("/.local/share/rswarm/secrets/st/{}", file.key),
            section => path == format!("/src/{section}/{}", file.key),
        });
        found.map(|file| file.data.clone()).ok_or(ReadError::Missing)
    }

    fn list(&self, _: &str) -> Result<Vec<FolderEntry>, ReadError> {
        Err(ReadError::Missing)
    }

    fn entry(&self, _: &str) -> Result<FolderEntry, ReadError> {
        Err(ReadError::Missing)
    }
}

fn sources(text: &str) -> [Source; 1] {
    [Source {
        name: "m".into(),
        text: text.into(),
    }]
}

fn lines(problems: impl AsRef<[Problem]>) -> String {
    problems
        .as_ref()
        .iter()
        .map(|problem| problem.to_string() + "\n")
        .collect()
}

fn convert(compose: &mut Compose, files: &dyn Files) -> Result<StackSpec, String> {
    let from = StackEnvironment {
        folder: "/src",
        home: "/",
        vars: &|_| Some("of the shell".into()),
        files,
        stored: &[],
        node: ProjectNode::Remote,
    };
    Ok(compose.convert("st", &from).map_err(lines)?.stack)
}

/// The warnings and the stack file, or the problems. It checks that the stack file gives the specs of the manifests.
pub(crate) fn rewritten_with(text: &str, options: ManifestOptions<'_>) -> Result<String, String> {
    let mut compose = deploy::load_manifests(
        &sources(text),
        &ManifestOptions {
            stack: "st",
            ..options
        },
    )
    .map_err(lines)?;
    let mut direct = convert(&mut compose, &ValueFiles(&[]))?;
    let (yaml, files) = (compose.to_yaml(), &ValueFiles(compose.manifest_files()));
    let project = Project {
        reading: Reading::Compose,
        sources: &sources(&yaml),
        folder: "/src",
        home: "/",
        vars: &|_| None,
        interpolate: true,
        profiles: &deploy::ChosenProfiles::default(),
        files,
    };
    let mut printed = convert(&mut deploy::load(&project).unwrap(), files).unwrap();
    for stack in [&mut direct, &mut printed] {
        stack.services.sort_by_key(|service| service.name.clone());
        stack.secrets.sort_by_key(|secret| secret.name.clone());
        stack.configs.sort_by_key(|config| config.name.clone());
        stack.external_secrets.sort();
        stack.external_configs.sort();
        stack.claim_sizes.clear();
    }
    assert!(
        direct == printed,
        "{}",
        crate::differing_lines(&format!("{direct:#?}"), &format!("{printed:#?}"))
    );
    Ok(lines(compose.warnings()) + &yaml)
}

fn rewritten(text: &str) -> Result<String, String> {
    rewritten_with(text, ManifestOptions::default())
}

#[test]
fn manifests_give_their_stack_file_and_show_no_secret() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases/kubernetes");
    let paths = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.extension().unwrap() == "yaml") {
        let (Ok(got) | Err(got)) = rewritten(&std::fs::read_to_string(&path).unwrap());
        assert!(!got.contains("s3cret") && !got.contains("czNjcmV0"), "{got}");
        let path = path.with_extension("txt");
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &got).unwrap();
        }
        let expected = std::fs::read_to_string(&path).unwrap();
        assert!(
            got == expected,
            "{}:\n{}",
            path.display(),
            crate::differing_lines(&expected, &got)
        );
    }
}

#[test]
fn a_pod_without_the_users_of_its_host_gets_a_user_namespace() {
    let file = rewritten(&format!("{POD}  hostUsers: false\n")).unwrap();
    assert!(file.contains("userns_mode: auto"), "{file}");
    let said = rewritten(&format!("{POD}  hostUsers: never\n")).unwrap_err();
    assert!(said.contains("must be true or false"), "{said}");
}

#[test]
fn all_forms_of_a_manifest_mean_the_same() {
    let json = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a"},"spec":{"containers":[{"name":"a","image":"a:1"}]}}"#;
    let config =
        |n| format!("{{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"metadata\":{{\"name\":\"c{n}\"}}}}\n");
    let defaults = "    imagePullPolicy: IfNotPresent\n    resources: {}\n    terminationMessagePolicy: File\n  dnsPolicy: ClusterFirst\n  hostUsers: yes\n  priority: 0\n  \
        restartPolicy: Always\n  schedulerName: default-scheduler\n  terminationGracePeriodSeconds: 036\nstatus: {phase: Pending}\n";
    for text in [
        json.to_owned(),
        json.replace(',', ",\n\t"),
        config(0) + json,
        format!("apiVersion: v1\nkind: List\nitems: [{json}]"),
        POD.replace('\n', "\r\n"),
        POD.replace('\n', "\r"),
        format!("---\n# nothing\n---\n{POD}{defaults}---\n"),
        (0..2000).map(|n| config(n) + "---\n").collect::<String>() + POD,
    ] {
        assert!(is_manifests(&text), "{text}");
        assert_eq!(rewritten(&text), Ok(rewritten(POD).unwrap()), "{text:.200}");
    }
    let misspelt = POD.replace("apiVersion", "apiversion");
    assert!(is_manifests(&misspelt) && rewritten(&misspelt).unwrap_err().contains("lacks apiVersion"));
    assert!(!is_manifests(
        "configs:\n  a:\n    content: |\n      apiVersion: v1\n      kind: Pod\n"
    ));
}

#[test]
fn a_template_hides_no_problem_of_another_document() {
    let value = POD.replace("a:1", "{{ .Values.image }}");
    let block = format!("{{{{- if .Values.on }}}}\n{POD}{{{{- end }}}}\n");
    let got = rewritten(&["a: b\n", value.as_str(), block.as_str(), "a: b\n"].join("---\n")).unwrap_err();
    for want in [
        "m:1:1: the document is no manifest",
        "m:9:12: this is a template",
        "m:11:1: this is a template",
        "m:21:1: the document is no manifest",
    ] {
        assert!(got.contains(want) && got.lines().count() == 4, "{got}");
    }
}

#[test]
fn a_syntax_error_hides_no_problem_of_another_document() {
    let places = |text: &str| {
        let got = rewritten(text).unwrap_err();
        Vec::from_iter(got.lines().map(|line| line.split(':').nth(1).unwrap())).join(" ")
    };
    for broken in ["a: b: c\n", "a: \"b\n", "a: [b\n", "a: *b\n", "@\n-----BEGIN"] {
        for separator in ["\n---\n", "\n--- # next\n", "\n...\n"] {
            let text = [broken, "a: b", broken, "a: b", broken].join(separator);
            for line_end in ["\n", "\r\n", "\r"] {
                let text = text.replace('\n', line_end);
                assert_eq!(places(&text), "1 6 11 4 9", "{text:?}");
            }
        }
    }
    let json = "{\"a\": [}\n{\"apiVersion\": \"v1\"}\n{\"a\": [}\n";
    assert!(is_manifests(json));
    assert_eq!(places(json), "1 3 2");
    assert_eq!(places(&"---\n@\n".repeat(17)).split(' ').count(), 16);
}

#[test]
fn a_missing_object_may_be_in_a_broken_document() {
    let pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\n\
        spec: {containers: [{name: a, image: a, envFrom: [{configMapRef: {name: x}}]}]}\n";
    for (rest, advice) in [("", "add a file"), ("---\na: b: c\n", "it may be in a document")] {
        let got = rewritten(&format!("{pod}{rest}")).unwrap_err();
        assert!(got.contains(&format!("no ConfigMap/x: {advice}")), "{got}");
    }
}

#[test]
fn input_that_is_no_manifest_gets_one_message() {
    for (text, want) in [
        (
            POD.replace("a:1", "{{ .Values.image }}"),
            "m:7:12: this is a template",
        ),
        (
            POD.replace("a:1", "\"a:{{ .Values.tag }}\""),
            "m:7:12: this is a template",
        ),
        (
            format!("{{{{- if .Values.on }}}}\n{POD}{{{{- end }}}}\n"),
            "m:1:1: this is a template",
        ),
        (
            format!("{POD}---\nservices: {{}}"),
            "m:9:1: the document is no manifest",
        ),
        ("---\na: b\n".repeat(5001), "more than 5000"),
        (String::new(), "nothing to run"),
    ] {
        let got = rewritten(&text).unwrap_err();
        assert!(got.contains(want) && got.lines().count() == 1, "{got}");
    }
}

#[test]
fn a_skipped_object_is_not_read() {
    let text = format!("{POD}---\n{{apiVersion: x.io/v1, kind: Thing, metadata: {{name: b, namespace: c}}}}");
    for (skip, is_accepted) in [("thing", true), ("Thing/b", true), ("Thing/a", false)] {
        let options = ManifestOptions {
            skip: &[skip.into()],
            ..ManifestOptions::default()
        };
        assert_eq!(rewritten_with(&text, options).is_ok(), is_accepted, "{skip}");
    }
}

#[test]
fn only_secrets_and_annotations_may_differ_between_renderings() {
    let text = POD.replace("{name: a}", "{name: a, annotations: {sum: RANDOM}}")
        + "    envFrom: [{secretRef: {name: s}}]\n---\n{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {made: RANDOM, user: u}}";
    let twice = |text: &str| {
        let second = sources(&text.replace("RANDOM", "other"));
        rewritten_with(
            text,
            ManifestOptions {
                second_rendering: Some(&second),
                ..ManifestOptions::default()
            },
        )
    };
    let problems = twice(&text.replace("a:1", "a:RANDOM")).unwrap_err();
    assert!(
        problems.starts_with("m:7:12: services.a.image: differs"),
        "{problems}"
    );
    let file = twice(&text).unwrap();
    assert!(
        file.contains("s.made\n    generated: true") && file.matches("generated").count() == 1,
        "{file}"
    );
}

#[test]
fn a_pod_mounts_the_claim_of_a_member() {
    let text = POD.to_owned()
        + "    volumeMounts: [{name: v, mountPath: /v}]\n  volumes: [{name: v, persistentVolumeClaim: {claimName: data-db-0}}]\n---\n\
        {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {serviceName: db, selector: {matchLabels: {app: db}}, \
        volumeClaimTemplates: [{metadata: {name: data}}], template: {metadata: {labels: {app: db}}, \
        spec: {containers: [{name: db, image: db, volumeMounts: [{name: data, mountPath: /v}]}]}}}}";
    let file = rewritten(&text).unwrap();
    assert!(
        file.contains("source: db_data-1") && !file.contains("external"),
        "{file}"
    );
}

#[test]
fn a_subpath_takes_the_variables_of_its_container() {
    let env = "    env: [{name: N, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}, {name: D, value: logs/$(N)}, {name: UP, value: ..}]\n";
    let claim = "persistentVolumeClaim: {claimName: c}";
    for (path, volume, want) in [
        ("$(D)", claim, "subpath: logs/{{.Node.Hostname}}"),
        (
            "$(N)",
            "hostPath: {path: /srv}",
            "source: /srv/{{.Node.Hostname}}",
        ),
        ("$(N)", "emptyDir: {}", "write a fixed subPath"),
        ("$(UP)/a", claim, "without .."),
        ("$(OTHER)", claim, "a variable that is missing"),
    ] {
        let mount = format!("    volumeMounts: [{{name: v, mountPath: /v, subPathExpr: {path}}}]\n");
        let (Ok(got) | Err(got)) = rewritten(&format!("{POD}{env}{mount}  volumes: [{{name: v, {volume}}}]"));
        assert!(got.contains(want), "{got}");
    }
}

#[test]
fn a_tiny_request_and_settings_that_are_given_twice_are_accepted() {
    let text = POD.replace("{name: a}", "{name: a, labels: {app: a}}")
        + "    resources: {requests: {memory: 1Mi}}\n    ports: [{containerPort: 90, hostPort: 90}]\n---\n\
        {apiVersion: v1, kind: Service, metadata: {name: a}, spec: {type: LoadBalancer, selector: {app: a}, ports: [{port: 90}]}}\n---\n\
        {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a, annotations: \
        {ingress.kubernetes.io/proxy-body-size: 1m, nginx.ingress.kubernetes.io/proxy-body-size: 1m}}}";
    assert_eq!(rewritten(&text).unwrap().matches("published:").count(), 1);
    assert!(rewritten(&text.replacen("1m", "2m", 1)).is_err());
}

#[test]
fn a_group_needs_no_user() {
    let got = rewritten(&format!("{POD}    securityContext: {{runAsGroup: 7}}\n")).unwrap();
    assert!(got.contains("primary_group:") && !got.contains("user:"), "{got}");
}

#[test]
fn a_role_is_left_out_if_no_pod_gets_a_token() {
    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: r}, rules: [{verbs: [get]}]}";
    let without = format!("{POD}  automountServiceAccountToken: false\n---\n{role}\n");
    assert!(rewritten(&without).unwrap().contains("without harm: Role"));
    let test = POD.replace("{name: a}", "{name: b, annotations: {helm.sh/hook: test}}");
    rewritten(&format!("{without}---\n{test}")).unwrap();
    let second = POD.replace("{name: a}", "{name: b}");
    for with in [
        without.replace("false", "true"),
        format!("{without}---\n{second}"),
    ] {
        assert!(rewritten(&with).unwrap_err().contains("--skip Role/r"));
    }
}

fn loaded(text: &str, options: ManifestOptions<'_>) -> Compose {
    deploy::load_manifests(
        &sources(text),
        &ManifestOptions {
            stack: "st",
            ..options
        },
    )
    .unwrap()
}

#[test]
fn a_stored_route_waits_for_its_pods_unless_it_is_protected() {
    let range = "nginx.ingress.kubernetes.io/whitelist-source-range: 10.0.0.0/8";
    for (annotations, is_stored, passes) in [("", true, true), (range, true, false), ("", false, false)] {
        let given = sources(&format!(
            "{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {{name: a, annotations: {{{annotations}}}}}, spec: {{rules: [{{host: a.test, \
            http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: a, port: {{number: 80}}}}}}}}]}}}}]}}}}"
        ));
        let stored = deploy::kubernetes::objects_of(&given, &[], "").unwrap();
        let options = ManifestOptions {
            stack: "st",
            stored: [if is_stored { &stored } else { &[] }, &[]],
            is_remembered: true,
            ..ManifestOptions::default()
        };
        let found = deploy::load_manifests(if is_stored { &[] } else { &given }, &options);
        assert_eq!(found.is_ok(), passes, "{annotations} {is_stored}");
    }
}

#[test]
fn all_namespaces_are_all_stacks_that_reach_this_one() {
    let text = format!(
        "{POD}---\n{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: p}}, spec: {{ingress: [{{from: [{{namespaceSelector: {{}}}}]}}]}}}}"
    );
    for is_remembered in [false, true] {
        let options = ManifestOptions {
            is_remembered,
            ..ManifestOptions::default()
        };
        let stack = convert(&mut loaded(&text, options), &ValueFiles(&[])).unwrap();
        assert_eq!(stack.services[0].discovery.allows("blog"), is_remembered);
    }
}

#[test]
fn a_name_that_cannot_resolve_is_told() {
    let data = |policy: &str| {
        let text = POD.replace("{name: a}", "{name: a, namespace: data, labels: {app: a}}")
            + "---\n{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {selector: {app: a}}}\n"
            + policy;
        let stack = convert(&mut loaded(&text, ManifestOptions::default()), &ValueFiles(&[])).unwrap();
        Vec::from_iter(stack.services.into_iter().map(std::sync::Arc::new))
    };
    let admitting = |stack: &str| {
        format!(
            "---\n{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: p}}, spec: {{ingress: [{{from: \
            [{{namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {stack}}}}}}}]}}]}}}}"
        )
    };
    for (name, reach, policy, want) in [
        ("db.data.svc", "", String::new(), "add --reach data"),
        (
            "db.st.svc",
            "",
            String::new(),
            "the manifests have no such Service",
        ),
        ("db-0.db.data.svc.cluster.local", "data", String::new(), ""),
        ("$(NAME).data.svc", "data", String::new(), ""),
        (
            "sql.data.svc",
            "data",
            String::new(),
            "no such Service: correct the name. It has db",
        ),
        ("db.other.svc", "data", String::new(), "add --reach other"),
        ("db.data.svc", "data", admitting("shop"), ""),
        (
            "db.data.svc",
            "data",
            admitting("blog"),
            "kubernetes.io/metadata.name: shop",
        ),
    ] {
        let told = |text: String| {
            let reach = [reach.to_owned()];
            let compose = loaded(
                &text,
                ManifestOptions {
                    reach: &reach,
                    ..ManifestOptions::default()
                },
            );
            let later =
                deploy::kubernetes::unresolved(&compose.manifest_gaps().names, "shop", &data(&policy));
            lines(compose.warnings()) + &lines(later)
        };
        let got = told(format!("{POD}    args: ['{name}']\n"));
        assert!(
            got.contains(want) && got.is_empty() == want.is_empty(),
            "{name}: {got}"
        );
        let got = told(format!(
            "{POD}    envFrom: [{{secretRef: {{name: s}}}}]\n---\n{{apiVersion: v1, kind: Secret, metadata: {{name: s}}, stringData: {{URL: 'x://{name}'}}}}"
        ));
        assert_eq!(got.is_empty(), want.is_empty(), "{name}: {got}");
        assert!(
            !["data", "sql", "other."]
                .iter()
                .any(|part| got.contains(&format!(" {part}"))),
            "{got}"
        );
    }
}

#[test]
fn a_workload_joins_a_reached_stack_last_and_without_a_name() {
    let options = ManifestOptions {
        reach: &["data".into()],
        ..ManifestOptions::default()
    };
    rewritten_with(POD, options).unwrap();
    let stack = convert(&mut loaded(POD, options), &ValueFiles(&[])).unwrap();
    let joined = stack.services[0].task.networks.iter();
    let joined = Vec::from_iter(joined.map(|own| (own.name.as_str(), own.aliases.len())));
    assert_eq!(joined, [("st_default", 1), ("data_default", 0)]);
    assert_eq!(stack.external_networks, ["data_default"]);
}

#[test]
fn a_program_that_needs_the_api_is_told_without_a_role() {
    let account = "---\n{apiVersion: v1, kind: ServiceAccount, metadata: {name: a}, automountServiceAccountToken: true}";
    for (rest, is_told) in [
        ("  automountServiceAccountToken: true\n", true),
        ("    args: [https://kubernetes.default.svc]\n", true),
        ("    args: [$(KUBERNETES_SERVICE_HOST)]\n", true),
        (
            "    args: [https://kubernetes.default.svc]\n  automountServiceAccountToken: false\n",
            false,
        ),
        (account, false),
    ] {
        let got = lines(loaded(&format!("{POD}{rest}"), ManifestOptions::default()).warnings());
        assert_eq!(got.contains("the API of Kubernetes"), is_told, "{rest}: {got}");
        assert!(!got.contains("is not found"), "{got}");
    }
}

#[test]
fn a_whole_secret_is_made_of_the_secrets_of_the_cluster() {
    let text = format!(
        "{POD}    envFrom: [{{secretRef: {{name: creds}}, prefix: DB_}}]\n    volumeMounts: [{{name: v, mountPath: /v}}]\n  \
        volumes: [{{name: v, secret: {{secretName: creds}}}}]\n"
    );
    let refusal = rewritten(&text).unwrap_err();
    assert!(
        refusal.contains("up -p st -f FILE") && refusal.contains("secret create creds.KEY"),
        "{refusal}"
    );
    let options = ManifestOptions {
        certificates: &["creds.user".into(), "creds2.user".into()],
        ..ManifestOptions::default()
    };
    let file = rewritten_with(&text, options).unwrap();
    assert!(
        file.contains("variable: DB_user") && file.contains("target: /v/user") && !file.contains("creds2"),
        "{file}"
    );
}

#[test]
fn the_sizes_of_claims_have_the_names_of_their_mounts() {
    let text = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: one}, spec: {resources: {requests: {storage: 1Ki}}}}\n---\n\
        {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {serviceName: db, \
        volumeClaimTemplates: [{metadata: {name: each}, spec: {resources: {requests: {storage: 2k}}}}], template: {spec: {\
        volumes: [{name: one, persistentVolumeClaim: {claimName: one}}], \
        containers: [{name: a, image: a, volumeMounts: [{name: one, mountPath: /a}, {name: each, mountPath: /b}]}]}}}}";
    let stack = convert(&mut loaded(text, ManifestOptions::default()), &ValueFiles(&[])).unwrap();
    let volumes = stack.services[0]
        .task
        .mounts()
        .filter_map(|mount| mount.disk_volume());
    let sizes = Vec::from_iter(volumes.map(|volume| (volume.size, stack.claim_sizes[volume.name])));
    assert_eq!(sizes, [(None, 1024), (None, 2000)]);
}

#[test]
fn no_message_calls_an_object_missing_whose_document_may_be_broken() {
    let text = [
        "a: b: c",
        &format!(
            "{POD}    envFrom: [{{secretRef: {{name: x}}}}, {{secretRef: {{name: y, optional: true}}}}]\n  \
            affinity: {{podAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: [{{topologyKey: kubernetes.io/hostname, labelSelector: {{matchLabels: {{app: x}}}}}}]}}}}"
        ),
        "{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {selector: {app: x}, ports: [{port: 80}]}}",
        "{apiVersion: v1, kind: Service, metadata: {name: b}, spec: {selector: {apps.kubernetes.io/pod-index: '0'}}}",
        "{apiVersion: v1, kind: Service, metadata: {name: c}, spec: {type: ExternalName, externalName: x.st.svc.cluster.local}}",
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a}, spec: {tls: [{hosts: [a.test], secretName: x}], \
            rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: a, port: {number: 80}}}}]}}]}}",
        "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: a}, spec: {scaleTargetRef: {kind: Deployment, name: x}, maxReplicas: 2}}",
    ];
    let got = rewritten(&text.join("\n---\n")).unwrap_err();
    let doubts = got
        .lines()
        .skip(1)
        .map(|line| line.contains("it may be in a document"));
    assert_eq!(Vec::from_iter(doubts), [true; 5], "{got}");
}
