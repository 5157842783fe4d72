//! The one place where the SDK reaches the recorders of the `metrics` crate.
//!
//! Each version of that crate has a global recorder of its own, and drops what is recorded without
//! one. The SDK cannot see which version the program's exporter uses, so it records to both.

/// Records a value: `record!(counter!(NAME, "label" => text).increment(1))`. The name and the
/// labels are evaluated once for each version.
macro_rules! record {
    ($kind:ident!($($key:tt)+).$action:ident($value:expr)) => {{
        let value = $value;
        ::metrics_0_24::$kind!($($key)+).$action(value);
        ::metrics::$kind!($($key)+).$action(value);
    }};
}

/// Describes a metric: `describe!(describe_histogram!(NAME, Seconds, "help"))`. The unit is
/// optional.
macro_rules! describe {
    ($describe:ident!($name:expr, $unit:ident, $help:literal)) => {{
        ::metrics_0_24::$describe!($name, ::metrics_0_24::Unit::$unit, $help);
        ::metrics::$describe!($name, ::metrics::Unit::$unit, $help);
    }};
    ($describe:ident!($name:expr, $help:literal)) => {{
        ::metrics_0_24::$describe!($name, $help);
        ::metrics::$describe!($name, $help);
    }};
}

pub(crate) use {describe, record};
