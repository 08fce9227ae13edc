//! Tests of seccomp profiles. A small interpreter runs the filters.

use super::super::call_rules::{I386, X32, same};
use super::super::interpreter::run;
use super::*;

const PLAIN: Target<'_> = Target {
    capabilities: &[0, 1],
    kernel: (6, 1),
};
const PERM: u32 = 0x0005_0001;
const NOSYS: u32 = 0x0005_0026;

/// The answer of a profile for a system call of this host.
fn answer_of(profile: &str, name: &str, arguments: [u64; 6]) -> u32 {
    let filter = translate(profile, PLAIN).unwrap();
    let own = &HOST.1[0];
    let number = numbers(name).unwrap()[own.column].unwrap();
    run(&filter.program, own.audit, number, arguments)
}

fn with_rule(default: &str, rule: &str) -> String {
    format!(r#"{{"defaultAction": "{default}", "syscalls": [{rule}]}}"#)
}

#[test]
fn a_profile_decides_by_name_and_arguments() {
    let refuse_all = "SCMP_ACT_ERRNO";
    let allow_all = "SCMP_ACT_ALLOW";
    let when =
        |args: &str| format!(r#"{{"names": ["personality"], "action": "SCMP_ACT_ALLOW", "args": [{args}]}}"#);
    let compare = |op: &str, value: u64| {
        when(&format!(
            r#"{{"index": 0, "value": {value}, "op": "SCMP_CMP_{op}"}}"#
        ))
    };
    let masked = when(r#"{"index": 2, "value": 61440, "valueTwo": 4096, "op": "SCMP_CMP_MASKED_EQ"}"#);
    let both = when(
        r#"{"index": 0, "value": 1, "op": "SCMP_CMP_EQ"}, {"index": 1, "value": 2, "op": "SCMP_CMP_EQ"}"#,
    );
    let either = when(
        r#"{"index": 0, "value": 1, "op": "SCMP_CMP_EQ"}, {"index": 0, "value": 2, "op": "SCMP_CMP_EQ"}"#,
    );
    let big = 0x1_0000_0005;
    let rows: Vec<(&str, &str, String, [u64; 6], u32)> = vec![
        ("no rule", refuse_all, when(""), [0; 6], ALLOW),
        (
            "equal",
            refuse_all,
            compare("EQ", big),
            [big, 0, 0, 0, 0, 0],
            ALLOW,
        ),
        (
            "equal in the lower half only",
            refuse_all,
            compare("EQ", big),
            [5, 0, 0, 0, 0, 0],
            PERM,
        ),
        (
            "not equal",
            refuse_all,
            compare("NE", big),
            [5, 0, 0, 0, 0, 0],
            ALLOW,
        ),
        (
            "not unequal",
            refuse_all,
            compare("NE", big),
            [big, 0, 0, 0, 0, 0],
            PERM,
        ),
        (
            "above, by the upper half",
            refuse_all,
            compare("GT", big),
            [2 << 32, 0, 0, 0, 0, 0],
            ALLOW,
        ),
        (
            "above, by the lower half",
            refuse_all,
            compare("GT", big),
            [big + 1, 0, 0, 0, 0, 0],
            ALLOW,
        ),
        (
            "not above itself",
            refuse_all,
            compare("GT", big),
            [big, 0, 0, 0, 0, 0],
            PERM,
        ),
        (
            "not above a larger one",
            refuse_all,
            compare("GT", big),
            [9, 0, 0, 0, 0, 0],
            PERM,
        ),
        (
            "at least",
            refuse_all,
            compare("GE", big),
            [big, 0, 0, 0, 0, 0],
            ALLOW,
        ),
        ("less", refuse_all, compare("LT", big), [9, 0, 0, 0, 0, 0], ALLOW),
        (
            "not less than itself",
            refuse_all,
            compare("LT", big),
            [big, 0, 0, 0, 0, 0],
            PERM,
        ),
        (
            "at most",
            refuse_all,
            compare("LE", big),
            [big, 0, 0, 0, 0, 0],
            ALLOW,
        ),
        (
            "more than at most",
            refuse_all,
            compare("LE", big),
            [big + 1, 0, 0, 0, 0, 0],
            PERM,
        ),
        (
            "some bits",
            refuse_all,
            masked.clone(),
            [0, 0, 0x1fff, 0, 0, 0],
            ALLOW,
        ),
        ("other bits", refuse_all, masked, [0, 0, 0x2fff, 0, 0, 0], PERM),
        (
            "two arguments",
            refuse_all,
            both.clone(),
            [1, 2, 0, 0, 0, 0],
            ALLOW,
        ),
        ("one of two arguments", refuse_all, both, [1, 3, 0, 0, 0, 0], PERM),
        (
            "two values of an argument",
            refuse_all,
            either.clone(),
            [2, 0, 0, 0, 0, 0],
            ALLOW,
        ),
        ("none of two values", refuse_all, either, [3, 0, 0, 0, 0, 0], PERM),
        (
            "a forbidden call",
            allow_all,
            r#"{"name": "personality", "action": "SCMP_ACT_ERRNO", "errnoRet": 38}"#.into(),
            [0; 6],
            NOSYS,
        ),
        (
            "a rule without arguments is stronger",
            refuse_all,
            format!(
                r#"{}, {{"names": ["personality"], "action": "SCMP_ACT_TRAP"}}"#,
                compare("EQ", 7)
            ),
            [7, 0, 0, 0, 0, 0],
            0x0003_0000,
        ),
    ];
    for (name, default, rule, arguments, want) in rows {
        let got = answer_of(&with_rule(default, &rule), "personality", arguments);
        assert_eq!(got, want, "{name}: {got:#x}");
    }
}

#[test]
fn conditions_of_a_rule_look_at_the_container_and_its_host() {
    let rows = [
        ("{}", true),
        (r#"{"includes": {"caps": ["CAP_CHOWN"]}}"#, true),
        (r#"{"includes": {"caps": ["CAP_CHOWN", "CAP_SYS_ADMIN"]}}"#, false),
        (r#"{"excludes": {"caps": ["CAP_SYS_ADMIN"]}}"#, true),
        (r#"{"excludes": {"caps": ["CAP_SYS_ADMIN", "CAP_CHOWN"]}}"#, false),
        (r#"{"includes": {"arches": ["amd64", "arm64"]}}"#, true),
        (r#"{"includes": {"arches": ["s390x"]}}"#, false),
        (r#"{"excludes": {"arches": ["amd64", "arm64"]}}"#, false),
        (r#"{"includes": {"minKernel": "4.8"}}"#, true),
        (r#"{"includes": {"minKernel": "6.2"}}"#, false),
        (r#"{"excludes": {"minKernel": "6.1"}}"#, false),
        (
            r#"{"includes": {}, "excludes": null, "comment": "none", "args": null}"#,
            true,
        ),
    ];
    for (conditions, applies) in rows {
        let conditions = conditions
            .strip_prefix('{')
            .and_then(|c| c.strip_suffix('}'))
            .unwrap();
        let more = if conditions.is_empty() {
            String::new()
        } else {
            format!(", {conditions}")
        };
        let rule = format!(r#"{{"names": ["ptrace"], "action": "SCMP_ACT_ALLOW"{more}}}"#);
        let got = answer_of(&with_rule("SCMP_ACT_ERRNO", &rule), "ptrace", [0; 6]);
        // Without the rule, no call has a rule, so none is newer than all of the profile.
        assert_eq!(got, if applies { ALLOW } else { PERM }, "{conditions}");
    }
}

#[test]
fn calls_outside_of_a_profile_cannot_pass_it() {
    let (own, other) = (&HOST.1[0], &HOST.1[1]);
    let strict = with_rule(
        "SCMP_ACT_ERRNO",
        r#"{"names": ["read", "statx"], "action": "SCMP_ACT_ALLOW"}"#,
    );
    let filter = translate(&strict, PLAIN).unwrap().program;
    assert_eq!(run(&filter, own.audit, 460, [0; 6]), NOSYS, "a newer call");
    assert_eq!(run(&filter, own.audit, X32, [0; 6]), NOSYS, "the x32 interface");
    assert_eq!(
        run(&filter, other.audit, 3, [0; 6]),
        KILL_PROCESS,
        "32-bit programs"
    );
    let open = with_rule(
        "SCMP_ACT_ALLOW",
        r#"{"names": ["chmod", "fchmodat"], "action": "SCMP_ACT_ERRNO"}"#,
    );
    let filter = translate(&open, PLAIN).unwrap().program;
    assert_eq!(run(&filter, own.audit, 460, [0; 6]), ALLOW);
    assert_eq!(
        run(&filter, own.audit, X32 + 90, [0; 6]),
        NOSYS,
        "chmod through x32"
    );
    let mapped = format!(
        r#"{{"defaultAction": "SCMP_ACT_ALLOW", "archMap": [{{"architecture": "{}", "subArchitectures": ["{}"]}}],
            "syscalls": [{{"names": ["socket"], "action": "SCMP_ACT_ERRNO"}}]}}"#,
        own.name, other.name
    );
    let filter = translate(&mapped, PLAIN).unwrap().program;
    let number = numbers("socket").unwrap()[other.column].unwrap();
    assert_eq!(run(&filter, other.audit, number, [0; 6]), PERM);
    if other.column == I386 {
        assert_eq!(
            run(&filter, other.audit, 102, [1, 0, 0, 0, 0, 0]),
            PERM,
            "through socketcall"
        );
        assert_eq!(
            run(&filter, other.audit, 102, [3, 0, 0, 0, 0, 0]),
            ALLOW,
            "connect"
        );
    }
}

#[test]
fn what_a_profile_cannot_do_is_refused_by_name() {
    let rows: Vec<(String, &str)> = vec![
        ("{".into(), "cannot read the seccomp profile"),
        (
            r#"{"defaultAction": "SCMP_ACT_NOTIFY"}"#.into(),
            "SCMP_ACT_NOTIFY",
        ),
        (
            r#"{"defaultAction": "SCMP_ACT_ALLOW", "seccomp": 1}"#.into(),
            "seccomp",
        ),
        (
            r#"{"defaultAction": "SCMP_ACT_ALLOW", "listenerPath": "/x"}"#.into(),
            "listenerPath",
        ),
        (
            r#"{"defaultAction": "SCMP_ACT_ALLOW", "flags": ["SECCOMP_FILTER_FLAG_NEW_LISTENER"]}"#.into(),
            "NEW_LISTENER",
        ),
        (
            r#"{"defaultAction": "SCMP_ACT_ALLOW", "architectures": ["SCMP_ARCH_Z80"]}"#.into(),
            "SCMP_ARCH_Z80",
        ),
        (
            with_rule(
                "SCMP_ACT_ALLOW",
                r#"{"names": ["chmodd"], "action": "SCMP_ACT_ERRNO"}"#,
            ),
            "chmodd",
        ),
        (
            with_rule(
                "SCMP_ACT_ALLOW",
                r#"{"names": ["chmod"], "action": "SCMP_ACT_NO"}"#,
            ),
            "SCMP_ACT_NO",
        ),
        (
            with_rule(
                "SCMP_ACT_ERRNO",
                r#"{"name": "a", "names": ["b"], "action": "SCMP_ACT_ALLOW"}"#,
            ),
            "rule for a",
        ),
        (
            with_rule(
                "SCMP_ACT_ERRNO",
                r#"{"names": ["read"], "action": "SCMP_ACT_ALLOW", "includes": {"caps": ["CAP_X"]}}"#,
            ),
            "CAP_X",
        ),
        (
            with_rule(
                "SCMP_ACT_ERRNO",
                r#"{"names": ["read"], "action": "SCMP_ACT_ALLOW", "args": [{"index": 6, "value": 0, "op": "SCMP_CMP_EQ"}]}"#,
            ),
            "argument 6",
        ),
        (
            with_rule(
                "SCMP_ACT_ERRNO",
                r#"{"names": ["read"], "action": "SCMP_ACT_ALLOW", "args": [{"index": 0, "value": 0, "op": "SCMP_CMP_IN"}]}"#,
            ),
            "SCMP_CMP_IN",
        ),
    ];
    for (profile, part) in rows {
        let error = translate(&profile, PLAIN).err().unwrap_or_default();
        assert!(error.contains(part), "{part}: {error}");
    }
    // A permission for a call that this version does not know has no effect.
    let newer = with_rule(
        "SCMP_ACT_ERRNO",
        r#"{"names": ["call_of_2040", "read"], "action": "SCMP_ACT_ALLOW"}"#,
    );
    assert_eq!(answer_of(&newer, "read", [0; 6]), ALLOW);
}

#[test]
fn a_filter_survives_the_plan_of_a_process() {
    let profile = with_rule(
        "SCMP_ACT_ERRNO",
        r#"{"names": ["read"], "action": "SCMP_ACT_ALLOW"}"#,
    );
    let filter = translate(&profile, PLAIN).unwrap();
    let stored = serde_json::to_string(&super::super::FilterPlan::of(&filter)).unwrap();
    let plan: super::super::FilterPlan = serde_json::from_str(&stored).unwrap();
    let again = plan.filter(&[]).unwrap();
    assert!(same(&filter.program, &again.program));
}
