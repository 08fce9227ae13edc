//! Go templates for `--format`, with the additional functions of Docker.

use std::borrow::Cow;
use std::collections::BTreeMap;

use gotmpl::{TemplateError, Value as Go};
use model::template;
use serde_json::Value;

use crate::client::Fail;

/// Maximum number of spaces that `pad` adds on each side.
const PAD_MAX: u64 = 1_000;
/// Field of a value that lists its aliases, so that the function `json` can leave them out.
const ALIASES: &str = "(aliases)";

/// A parsed template.
pub(crate) struct Template {
    parsed: template::Template,
    text: String,
}

impl Template {
    pub(crate) fn parse(text: &str) -> Result<Self, Fail> {
        let named = template::Template::functions()
            .func("json", |args| Ok(go_text(json(&argument(args, 0)).to_string())))
            .func("title", |args| Ok(go_text(title(&text_argument(args, 0)))))
            .func("truncate", |args| {
                let most = usize::try_from(number_argument(args, 1)).unwrap_or(usize::MAX);
                Ok(go_text(text_argument(args, 0).chars().take(most).collect()))
            })
            .func("upper", |args| Ok(go_text(text_argument(args, 0).to_uppercase())))
            .func("lower", |args| Ok(go_text(text_argument(args, 0).to_lowercase())))
            .func("join", join)
            .func("label", label);
        Self::read(named, text)
    }

    /// Parses a template for the headings of columns. Functions do not change a heading, except `pad` and `label`.
    fn parse_headings(text: &str) -> Result<Self, Fail> {
        let kept = ["json", "title", "truncate", "upper", "lower", "join"];
        let named = kept
            .into_iter()
            .fold(template::Template::functions(), |t, name| {
                t.func(name, |args| Ok(argument(args, 0)))
            })
            // As in Docker, the heading of a label is the last part of its key.
            .func("label", |args| {
                let key = text_argument(args, 1);
                let last = key.rsplit('.').next().unwrap_or_default();
                Ok(go_text(last.replace(['-', '_'], " ")))
            });
        Self::read(named, text)
    }

    fn read(named: gotmpl::Template, text: &str) -> Result<Self, Fail> {
        let named = named
            .func("split", |args| {
                let (text, by) = (text_argument(args, 0), text_argument(args, 1));
                Ok(Go::List(
                    text.split(&*by).map(|s| go_text(s.to_owned())).collect(),
                ))
            })
            .func("pad", |args| {
                let spaces =
                    |at| " ".repeat(usize::try_from(number_argument(args, at).min(PAD_MAX)).unwrap_or(0));
                Ok(go_text(format!(
                    "{}{}{}",
                    spaces(1),
                    text_argument(args, 0),
                    spaces(2)
                )))
            });
        let read = template::Template::parse(named, &replace_label_methods(text));
        Ok(Self {
            parsed: read.map_err(|why| to_fail(&format!("{why} in {text}")))?,
            text: text.to_owned(),
        })
    }

    pub(crate) fn render(&self, value: &Value) -> Result<String, Fail> {
        let data = gotmpl::to_value(value).map_err(|e| Fail::new(e.to_string()))?;
        self.parsed.render(&data).map_err(|why| to_fail(&why.0))
    }

    /// Renders an object with additional fields that are not part of its JSON. Docker's templates read structs of Go, in which some
    /// fields have another name than in the JSON.
    pub(crate) fn render_with_aliases(
        &self,
        value: &Value,
        aliases: &[(&str, Value)],
    ) -> Result<String, Fail> {
        let is_needed = |name: &str| self.text.contains(name) && value.get(name).is_none();
        let needed: Vec<_> = aliases.iter().filter(|(name, _)| is_needed(name)).collect();
        if needed.is_empty() || !value.is_object() {
            return self.render(value);
        }
        let mut value = value.clone();
        value[ALIASES] = needed.iter().map(|(name, _)| *name).collect();
        for (name, alias) in needed {
            value[*name] = alias.clone();
        }
        self.render(&value)
    }
}

/// Returns the heading line of a table: the template, rendered with the heading of each field as its value.
pub(crate) fn headings(text: &str, heading: impl Fn(&str) -> String) -> Result<String, Fail> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let fields = text.split('.').skip(1).map(|rest| {
        let end = rest.find(|c| !is_name(c)).unwrap_or(rest.len());
        &rest[..end]
    });
    let fields: Vec<&str> = fields.filter(|field| !field.is_empty()).collect();
    let heads: BTreeMap<&str, String> = fields.iter().map(|field| (*field, heading(field))).collect();
    let template = Template::parse_headings(text)?;
    // A template that accesses parts of a field fails here, because the field is only a heading. The column then gets
    // the heading of that field.
    Ok(template
        .render(&serde_json::to_value(heads).unwrap_or_default())
        .unwrap_or_else(|_| {
            let column = |part: &str| {
                let named = fields.iter().find(|field| part.contains(&format!(".{field}")));
                named.map(|field| heading(field)).unwrap_or_default()
            };
            let columns: Vec<String> = text.split('\t').map(column).collect();
            columns.join("\t")
        }))
}

/// Field of a row that keeps the labels for the function `label`, while `Labels` is a text.
const LABEL_MAP: &str = "LabelMap";

/// Prepares a row of a list for the template `text`. As in Docker, `.Labels` is the text `KEY=VALUE,…`. The labels stay a
/// map for a template that looks into them.
pub(crate) fn list_row<'a>(text: &str, row: &'a Value) -> Cow<'a, Value> {
    let looks_into = |action: &str| {
        let action = action.split("}}").next().unwrap_or_default();
        let mut words = action.split(|c: char| c.is_whitespace() || c == '(');
        action.contains(".Labels.")
            || action.contains(".Labels")
                && !action.contains("split ")
                && words.any(|word| ["index", "range", "with", ":="].contains(&word))
    };
    let is_text = text.contains(".Labels") && !text.split("{{").any(looks_into);
    let Some(labels) = row["Labels"].as_object().filter(|_| is_text) else {
        return Cow::Borrowed(row);
    };
    let pair = |(key, value): (&String, &Value)| format!("{key}={}", value.as_str().unwrap_or_default());
    let pairs: Vec<String> = labels.iter().map(pair).collect();
    let mut row = row.clone();
    row[LABEL_MAP] = std::mem::replace(&mut row["Labels"], pairs.join(",").into());
    Cow::Owned(row)
}

fn to_fail(why: &str) -> Fail {
    Fail::new(format!("template: {why}"))
}

/// Replaces calls of the method `.Label "KEY"` by calls of the function `label`. Docker's rows have this method, but our
/// rows are plain data without methods.
fn replace_label_methods(text: &str) -> String {
    let part = |(at, part): (usize, &str)| match part.split_once("}}") {
        Some((action, rest)) if at > 0 => {
            let action = action.replace("$.Label \"", ".Label \"");
            format!("{}}}}}{rest}", action.replace(".Label \"", "label $ \""))
        }
        Some(_) | None => part.to_owned(),
    };
    let parts: Vec<String> = text.split("{{").enumerate().map(part).collect();
    parts.join("{{")
}

fn go_text(text: String) -> Go {
    Go::String(text.into())
}

fn argument(args: &[Go], at: usize) -> Go {
    args.get(at).cloned().unwrap_or(Go::Nil)
}

fn text_argument(args: &[Go], at: usize) -> String {
    args.get(at).map(ToString::to_string).unwrap_or_default()
}

fn number_argument(args: &[Go], at: usize) -> u64 {
    text_argument(args, at).parse().unwrap_or(0)
}

/// Changes the first letter to upper case.
fn title(text: &str) -> String {
    let first = text.chars().take(1).flat_map(char::to_uppercase);
    first.chain(text.chars().skip(1)).collect()
}

fn join(args: &[Go]) -> Result<Go, TemplateError> {
    let Some(Go::List(items)) = args.first() else {
        return Ok(go_text(String::new()));
    };
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    Ok(go_text(items.join(&text_argument(args, 1))))
}

/// Returns the label of a row by its key; empty if the row has no such label, as in Docker.
fn label(args: &[Go]) -> Result<Go, TemplateError> {
    let is_map = |labels: &&Go| matches!(labels, Go::Map(_));
    let found = (args.first()).and_then(|row| row.field(LABEL_MAP).filter(is_map).or(row.field("Labels")));
    let found = found.and_then(|labels| labels.field(&text_argument(args, 1)));
    Ok(found.cloned().unwrap_or_else(|| go_text(String::new())))
}

fn json(value: &Go) -> Value {
    match value {
        Go::Nil | Go::Function(_) => Value::Null,
        Go::Bool(b) => (*b).into(),
        Go::Int(n) => (*n).into(),
        Go::Uint(n) => (*n).into(),
        Go::Float(n) => (*n).into(),
        Go::String(s) => (**s).into(),
        Go::List(items) => items.iter().map(json).collect(),
        Go::Map(map) => {
            let aliases = map.get(ALIASES).map(json).unwrap_or_default();
            let is_alias = |key: &str| {
                aliases
                    .as_array()
                    .is_some_and(|all| all.iter().any(|name| name == key))
            };
            let own = map.iter().filter(|(key, _)| &***key != ALIASES && !is_alias(key));
            own.map(|(k, v)| (k.to_string(), json(v))).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_render_as_go_renders_them() {
        let v = serde_json::json!({
            "Name": "web", "N": 3, "Part": 0.5, "Labels": {"a": "b", "x.y": "z"}, "L": [{"X": 1}, {"X": 2}], "Update": {"State": "completed"},
            "IPAM": {"Config": [{"Subnet": "10.0.1.0/24"}]}, "Words": ["a", "b"], "None": null,
        });
        for (text, want) in [
            ("{{.Name}}", "web"),
            ("{{if .Update}}{{.Update.State}}{{end}}", "completed"),
            ("{{if .Nothing}}x{{else}}y{{end}}", "y"),
            ("{{if eq .N 2}}x{{else if eq .N 3}}y{{end}}", "y"),
            ("{{json .Labels}}", r#"{"a":"b","x.y":"z"}"#),
            ("{{json .}}", &v.to_string()),
            ("{{range .L}}{{.X}},{{end}}", "1,2,"),
            ("{{range $k, $v := .Labels}}{{$k}}={{$v}} {{end}}", "a=b x.y=z "),
            (
                "{{range $i, $v := .L}}{{$i}}:{{$v.X}} {{$.Name}} {{end}}",
                "0:1 web 1:2 web ",
            ),
            ("{{range .Nothing}}x{{else}}none{{end}}", "none"),
            ("{{(index .IPAM.Config 0).Subnet}}", "10.0.1.0/24"),
            ("{{with .Update}}{{.State}}{{end}}", "completed"),
            ("{{printf \"%-5s|%03d\" .Name .N}}", "web  |003"),
            ("{{$x := .Name}}{{$x}}{{/* said */}}", "web"),
            ("a {{- .Name -}} b", "awebb"),
            (
                "{{upper .Name}} {{.Name | title}} {{truncate .Name 2}}",
                "WEB Web we",
            ),
            ("{{join .Words \"+\"}} {{index (split .Name \"e\") 1}}", "a+b b"),
            ("{{pad .Name 1 2}}.", " web  ."),
            ("{{index .Labels \"a\"}} {{.Part}} {{.Words}}", "b 0.5 [a b]"),
            (
                "{{.Label \"x.y\"}}{{.Label \"no\"}} .Label \"a\"",
                "z .Label \"a\"",
            ),
            ("{{range .Words}}{{$.Label \"a\"}}{{end}}", "bb"),
            ("{{if and (eq .Name \"web\") (not .Nothing)}}ok{{end}}", "ok"),
            ("{{.No.Such.Field}} {{.None}}", "<no value> <no value>"),
            ("{{len .L}}", "2"),
        ] {
            let result = Template::parse(text).and_then(|t| t.render(&v));
            assert_eq!(result.map_err(|e| e.message), Ok(want.to_owned()), "{text}");
        }
        for bad in [
            "{{.Name",
            "{{if .A}}",
            "{{end}}",
            "{{.Name}}{{end}} x",
            "{{range .L}}x",
            "{{\"x}}",
            "{{nosuch .A}}",
            "{{.Name.X}}",
        ] {
            let result = Template::parse(bad).and_then(|t| t.render(&v)).expect_err(bad);
            assert!(
                result.message.starts_with("template: "),
                "{bad}: {}",
                result.message
            );
        }
    }

    #[test]
    fn columns_have_the_headings_of_their_fields() {
        for (text, want) in [
            ("{{.ID}}\t{{.Name}}", "<ID>\t<Name>"),
            (
                "{{json .Labels}} {{upper .Name}} {{pad .Name 1 0}}",
                "<Labels> <Name>  <Name>",
            ),
            ("{{.Label \"com.docker.stack-name\"}}", "stack name"),
            ("{{if .Name}}{{.Name}}{{end}}", "<Name>"),
            ("{{.Name}}\t{{.Labels.env}}", "<Name>\t<Labels>"),
            (
                "{{.Name}}\t{{range $k, $v := .Labels}}{{$k}}{{end}}",
                "<Name>\t<Labels>",
            ),
        ] {
            let result = headings(text, |field| format!("<{field}>"));
            assert_eq!(result.map_err(|e| e.message), Ok(want.to_owned()), "{text}");
        }
    }

    #[test]
    fn the_labels_of_a_list_are_a_text_unless_the_template_looks_into_them() {
        let row = serde_json::json!({"Labels": {"a": "b", "c": "d,e"}});
        for (text, want) in [
            ("{{.Labels}} {{.Label \"c\"}}", "a=b,c=d,e d,e"),
            ("{{index (split .Labels \",\") 0}}", "a=b"),
            ("{{.Labels.a}}", "b"),
            ("{{index .Labels \"a\"}}", "b"),
            ("{{range $k, $v := .Labels}}{{$k}}{{end}}", "ac"),
        ] {
            let result = Template::parse(text).and_then(|t| t.render(&list_row(text, &row)));
            assert_eq!(result.map_err(|e| e.message), Ok(want.to_owned()), "{text}");
        }
    }
}
