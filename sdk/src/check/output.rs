//! Limits the output of a check to the `output_max` of its definition.

/// Truncates a text to at most `max` bytes, between characters.
#[must_use]
pub fn clip(mut text: String, max: usize) -> String {
    text.truncate(text.floor_char_boundary(max));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_cut_between_characters() {
        assert_eq!(clip("aé".into(), 2), "a");
        assert_eq!(clip("aé".into(), 3), "aé");
        assert_eq!(clip("abc".into(), 0), "");
    }
}
