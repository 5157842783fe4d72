//! The environment variables that describe an application, for its client and its registration.

/// In the order of precedence. The second prefix is the sidecar's, and deprecated for the SDK.
const PREFIXES: [&str; 2] = ["CALLBOARD_APP_", "CALLBOARD_SIDECAR_"];

/// A variable that is set, and not empty.
pub(crate) struct AppVariable {
    /// With its prefix.
    pub(crate) name: String,
    pub(crate) value: String,
}

impl AppVariable {
    /// Finds the variable for a setting such as `PORT`. `read` returns the value of one variable.
    pub(crate) fn find(read: &dyn Fn(&str) -> Option<String>, setting: &str) -> Option<Self> {
        PREFIXES.iter().find_map(|prefix| {
            let name = format!("{prefix}{setting}");
            let value = read(&name).filter(|value| !value.is_empty())?;
            Some(AppVariable { name, value })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sidecars_name_counts_unless_the_applications_is_set() {
        for (own, found) in [("81", "81"), ("", "80")] {
            let read = |name: &str| match name {
                "CALLBOARD_APP_PORT" => Some(own.to_owned()),
                "CALLBOARD_SIDECAR_PORT" => Some("80".to_owned()),
                _ => None,
            };
            assert_eq!(AppVariable::find(&read, "PORT").unwrap().value, found);
        }
    }
}
