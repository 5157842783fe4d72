//! The environment variables that describe an application, for its client and its registration.

/// A variable that is set, and not empty.
pub(crate) struct AppVariable {
    /// With its prefix.
    pub(crate) name: String,
    pub(crate) value: String,
}

impl AppVariable {
    /// Finds the variable for a setting such as `PORT`. `read` returns the value of one variable.
    pub(crate) fn find(read: &dyn Fn(&str) -> Option<String>, setting: &str) -> Option<Self> {
        let name = format!("CALLBOARD_APP_{setting}");
        let value = read(&name).filter(|value| !value.is_empty())?;
        Some(AppVariable { name, value })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_variable_counts_as_unset() {
        for (value, found) in [("81", Some("81")), ("", None)] {
            let read = |name: &str| (name == "CALLBOARD_APP_PORT").then(|| value.to_owned());
            let variable = AppVariable::find(&read, "PORT");
            assert_eq!(variable.map(|it| it.value).as_deref(), found);
        }
    }
}
