//! Writes JSON values as YAML 1.2, for `-o yaml`. Pure.
//!
//! Texts that YAML could take for something else are written as JSON strings, which are valid there.

use serde_json::Value;

/// The value as a YAML document.
pub(crate) fn yaml(value: &Value) -> String {
    let mut out = String::new();
    write(&mut out, value, 0);
    out.truncate(out.trim_end().len());
    out
}

/// Writes a value whose first line is already indented.
fn write(out: &mut String, value: &Value, indent: usize) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (place, (name, value)) in fields.iter().enumerate() {
                out.push_str(&" ".repeat(if place == 0 { 0 } else { indent }));
                out.push_str(&format!("{}:", text(name)));
                if is_nested(value) {
                    out.push_str(&format!("\n{}", " ".repeat(indent + 2)));
                    write(out, value, indent + 2);
                } else {
                    out.push(' ');
                    write(out, value, indent);
                }
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for (place, item) in items.iter().enumerate() {
                out.push_str(&" ".repeat(if place == 0 { 0 } else { indent }));
                out.push_str("- ");
                write(out, item, indent + 2);
            }
        }
        Value::String(value) => out.push_str(&format!("{}\n", text(value))),
        // Numbers, booleans, null, and empty lists and objects are written as in JSON.
        other => out.push_str(&format!("{other}\n")),
    }
}

fn is_nested(value: &Value) -> bool {
    match value {
        Value::Object(fields) => !fields.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => false,
    }
}

/// A text without quotes if no reader of YAML, also of version 1.1, takes it for something else.
fn text(text: &str) -> String {
    const RESERVED: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_' || first == '/')
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-' | '.' | '/'))
        && !RESERVED.contains(&text.to_ascii_lowercase().as_str());
    if is_plain { text.to_owned() } else { Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_keep_their_types() {
        let value = json!([
            {"Name": "web", "Tags": [], "Meta": {}, "Port": 80, "On": true, "Nothing": null},
            {"Name": "1.0", "Tags": ["a b", "no", ""], "Meta": {"k:1": "x\ny"}},
            ["a", ["b"]],
        ]);
        let expect = r#"- Meta: {}
  Name: web
  Nothing: null
  "On": true
  Port: 80
  Tags: []
- Meta:
    "k:1": "x\ny"
  Name: "1.0"
  Tags:
    - "a b"
    - "no"
    - ""
- - a
  - - b"#;
        assert_eq!(yaml(&value), expect);
        assert_eq!((yaml(&json!("a")), yaml(&json!([]))), ("a".to_owned(), "[]".to_owned()));
    }
}
