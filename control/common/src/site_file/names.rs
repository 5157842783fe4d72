//! The forms of the names in a site. They become parts of DNS names, paths and units of systemd.

/// Keeps the unit of a service apart from those of packages, such as `redis.service`.
pub const UNIT_PREFIX: &str = "callboard-app-";

/// The name of the systemd unit of a service.
#[must_use]
pub fn unit_name(service: &str) -> String {
    format!("{UNIT_PREFIX}{service}")
}

/// Checks the name of a host or a datacenter, and returns it in lower case.
///
/// # Errors
/// Says what is accepted.
pub fn label(text: &str) -> Result<String, &'static str> {
    let is_plain = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if is_plain && (1..=63).contains(&text.len()) && text.trim_matches('-') == text {
        Ok(text.to_ascii_lowercase())
    } else {
        Err("a name has 1 to 63 letters, digits and inner hyphens")
    }
}

/// Whether a text is the name of a service. It may have underscores where a label has hyphens.
#[must_use]
pub fn is_service(text: &str) -> bool {
    let hyphenated = text.replace('_', "-");
    label(&hyphenated).is_ok_and(|lower| lower == hyphenated)
}

/// Checks a variable of an application.
///
/// # Errors
/// Says what is wrong, without the value.
pub fn check_variable(name: &str, value: &str) -> Result<(), &'static str> {
    if !is_word(name, "_") || name.starts_with(|it: char| it.is_ascii_digit()) {
        return Err("a name has letters, digits and _, and begins with no digit");
    }
    // Older versions of systemd drop such a variable.
    if value.contains(|it: char| it.is_control() && !matches!(it, '\n' | '\t')) {
        return Err("the value has a control character");
    }
    Ok(())
}

/// Whether a text has only letters, digits and these `marks`, and does not look like a flag.
pub(super) fn is_word(text: &str, marks: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || marks.contains(it);
    text.starts_with(|it| it != '-') && text.chars().all(is_allowed)
}
