//! Formats values as YAML, for `-o yaml`. Strings stay strings for readers of YAML 1.1 and 1.2.

use serde::Serialize;

use crate::error::{Failure, Kind};

/// Returns the value as a YAML document with sorted keys and no final newline.
pub(crate) fn yaml(value: &impl Serialize) -> Result<String, Failure> {
    let value = serde_json::to_value(value)
        .map_err(|error| Failure::caused_by(Kind::Failed, "writing YAML", &error))?;
    // Without block scalars, every value is on the line of its key, where `grep` finds it.
    let options =
        serde_saphyr::ser_options! { prefer_block_scalars: false, compact_list_indent: false };
    let text = serde_saphyr::to_string_with_options(&value, options)
        .map_err(|error| Failure::caused_by(Kind::Failed, "writing YAML", &error))?;
    Ok(text.trim_end_matches('\n').to_owned())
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
    - a b
    - "no"
    - ""
- - a
  - - b"#;
        assert_eq!(yaml(&value).unwrap(), expect);
        assert_eq!(yaml(&json!("a")).unwrap(), "a");
        assert_eq!(yaml(&json!([])).unwrap(), "[]");
    }

    #[test]
    fn ambiguous_strings_are_quoted_as_keys_and_values() {
        let words = [
            "no",
            "Y",
            "off",
            "null",
            "~",
            "<<",
            "=",
            "2001-01-01",
            "2001-01-01T10:00:00Z",
        ];
        let numbers = [
            "1e3",
            "0755",
            "0o17",
            "0x1f",
            "1_000",
            "12:30",
            ".inf",
            "127.0.0.1",
        ];
        let syntax = ["a\nb\n", " a", "a ", "a: b", "a #b", "*a", "---"];
        for text in words.into_iter().chain(numbers).chain(syntax) {
            assert_eq!(
                yaml(&json!({text: text})).unwrap(),
                format!("{text:?}: {text:?}")
            );
        }
    }

    #[test]
    fn control_characters_are_escaped() {
        for text in ["a\u{1b}[2J", "a\u{9b}2J", "a\rb"] {
            assert!(
                !yaml(&json!({text: text}))
                    .unwrap()
                    .contains(char::is_control),
                "{text:?}"
            );
        }
    }
}
