//! The running time of a suite, which an environment variable can set.

use std::time::Duration;

/// Reads a duration such as `90s` or `10m` from a variable; `default` applies when it is not set.
///
/// # Errors
/// Names the variable and the accepted form.
pub fn from_env(variable: &str, default: Duration) -> Result<Duration, String> {
    let Ok(text) = std::env::var(variable) else {
        return Ok(default);
    };
    parse(&text).ok_or_else(|| {
        format!("{variable}={text:?}: expected seconds, minutes or hours, such as 90s, 10m or 1h")
    })
}

/// Parses a duration such as `90s`, `10m` or `1h`.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    let units = [('s', 1), ('m', 60), ('h', 3600)];
    let (number, unit) = units
        .iter()
        .find_map(|(letter, unit)| Some((text.strip_suffix(*letter)?, unit)))?;
    number
        .parse::<u64>()
        .ok()?
        .checked_mul(*unit)
        .map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_a_number_with_a_unit() {
        let seconds = |text| parse(text).map(|length| length.as_secs());
        assert_eq!(
            (seconds("90s"), seconds("10m"), seconds("1h")),
            (Some(90), Some(600), Some(3600))
        );
        for wrong in ["", "m", "10", "-1s", "1.5m", "18446744073709551615h", "1d"] {
            assert_eq!(seconds(wrong), None, "{wrong}");
        }
    }
}
