//! The one place where the SDK reaches the recorder of the `metrics` crate.

/// Records a value: `record!(counter!(NAME, "label" => value).increment(1))`.
macro_rules! record {
    ($kind:ident!($($key:tt)+).$action:ident($value:expr)) => {{
        let value = $value;
        ::metrics::$kind!($($key)+).$action(value);
    }};
}

pub(crate) use record;
