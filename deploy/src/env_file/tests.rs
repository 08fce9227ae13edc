//! Tests of the grammar of env files.

use super::*;

fn read(text: &str) -> Result<EnvFile, Vec<Problem>> {
    let source = Source {
        name: "e".into(),
        text: text.into(),
    };
    read_env_file(&source, &|name| (name == "SHELL").then(|| "sh".to_owned()))
}

#[test]
fn every_form_has_the_value_that_compose_gives_it() {
    for (text, want) in [
        ("A=1\n\n# c\n  B = two words  \n", "A=1|B=two words"),
        ("export A=1\nexport=2\nB: 3", "A=1|B=3|export=2"),
        ("A=x # c\nB=x#y\nC='x' # c\nD=", "A=x|B=x#y|C=x|D="),
        ("A='$X \\n \"q\" it\\'s'", "A=$X \\n \"q\" it's"),
        (
            r#"A="a\nb\t\"q\" \\n \$X \d \0101""#,
            "A=a\nb\t\"q\" \\n $X \\d A",
        ),
        ("A=\"one\ntwo\"\nB='three\n# four'", "A=one\ntwo|B=three\n# four"),
        ("A=1\nB=${A}$A\nC=\"${X:-$B}\"\nA=2", "A=2|B=11|C=11"),
        ("SHELL=own\nA=$SHELL", "A=sh|SHELL=own"),
        ("SHELL\nX\nA=5$ $$", "A=5$ $|SHELL=sh"),
        ("A=1\r\nB=\"2\"\r\nSHELL\r\n", "A=1|B=2|SHELL=sh"),
        ("a.b-c[0]=C:\\new", "a.b-c[0]=C:\\new"),
    ] {
        let pairs: Vec<_> = read(text)
            .unwrap()
            .variables
            .iter()
            .map(|(n, v)| format!("{n}={v}"))
            .collect();
        assert_eq!(pairs.join("|"), want, "{text}");
    }
}

#[test]
fn all_wrong_lines_are_named_without_their_values() {
    let problems = read("A B=secret\n=secret\nOK='a\nb'\nC/D=1\nE=${secret\nF=${X:?set it}\nG=\"secret\nH I")
        .unwrap_err();
    let places: Vec<_> = problems.iter().map(|p| (p.line, p.column)).collect();
    assert_eq!(places, [(1, 3), (2, 1), (5, 2), (6, 1), (7, 1), (8, 3), (9, 3)]);
    assert!(
        problems.iter().all(|p| !p.message.contains("secret")),
        "{problems:?}"
    );
    assert_eq!(read("# c\rA=1\r").unwrap_err()[0].message, CR_ALONE);
    assert!(
        read("A=pa$word").unwrap().warnings[0]
            .message
            .contains("\"word\"")
    );
}

#[test]
fn values_that_double_in_each_line_are_refused() {
    for (lines, part) in [
        ("A=$A$A\n".repeat(64), "more than"),
        ("A=$A$A\n".repeat(20) + &"B=$A\n".repeat(9), "the values have"),
    ] {
        assert!(
            read(&format!("A=x\n{lines}")).unwrap_err()[0]
                .message
                .contains(part)
        );
    }
}

/// Texts of the characters that have a meaning in the grammar, from a fixed seed.
fn texts() -> impl Iterator<Item = String> {
    let alphabet: Vec<char> = "aA_0n7é =:#'\"\\${}-?\n\r\t\u{a0}".chars().collect();
    let mut state = 35_usize;
    let mut next = move |below: usize| {
        state = state.wrapping_mul(1_103_515_245).wrapping_add(12_345);
        (state >> 16) % below
    };
    (0..3_000).map(move |_| (0..next(16)).map(|_| alphabet[next(alphabet.len())]).collect())
}

#[test]
fn any_value_comes_back_from_quotes_and_leaves_the_next_line_alone() {
    for value in texts() {
        let escaped = value
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('$', "\\$");
        let mut forms = vec![format!("\"{escaped}\"")];
        if !value.contains('\\') {
            forms.push(format!("'{}'", value.replace('\'', "\\'")));
        }
        for form in forms {
            let want = [("A".to_owned(), value.clone()), ("B".to_owned(), "1".to_owned())];
            assert_eq!(
                read(&format!("A={form} # c\nB=1")).unwrap().variables,
                want,
                "{form}"
            );
        }
    }
}

#[test]
fn any_text_gives_variables_or_problems_inside_the_file() {
    for text in texts().flat_map(|text| [format!("A={text}"), format!("A=\"{text}\""), text]) {
        for problem in read(&text).err().unwrap_or_default() {
            let line = text
                .split('\n')
                .nth(usize::try_from(problem.line).unwrap() - 1)
                .unwrap();
            assert!(
                problem.column <= line.chars().count() as u64,
                "{text:?}: {problem}"
            );
        }
    }
}

#[test]
fn only_a_comment_may_have_another_encoding() {
    // The file, and its wrong line in Compose's grammar and as raw lines.
    let rows: [(&[u8], [Option<u64>; 2]); 7] = [
        (b"# Passwort f\xfcr db\r\nA=1\r\n", [None, None]),
        (b"A=1 # f\xfcr\nB='2' # f\xfcr", [None, Some(1)]),
        (b"# f\xfcr\nPW=gr\xfcn\n", [Some(2), Some(2)]),
        (b"A=1\nGR\xdcN=1\n", [Some(2), Some(2)]),
        (b"A='a #\xfc'\n", [Some(1), Some(1)]),
        (b"A='a\n#\xfc'\n", [Some(1), None]),
        ("PW=gr\u{fffd}n\n".as_bytes(), [None, None]),
    ];
    for (bytes, lines) in rows {
        for (is_raw, line) in [false, true].into_iter().zip(lines) {
            let said = decode_env_file(bytes, is_raw)
                .err()
                .map(|error| error.to_string());
            let start = said.as_deref().and_then(|said| said.split(" has a name").next());
            assert_eq!(
                start,
                line.map(|line| format!("line {line}")).as_deref(),
                "{bytes:?}"
            );
            assert!(said.is_none_or(|said| said.contains("That changes the value")));
        }
    }
    assert!(
        decode_env_file(b"A\0=\x001\0", false).is_err(),
        "UTF-16 without its mark"
    );
}
