//! The fields by which intentions can be filtered.

use super::intention::IntentionShown;
use crate::filter::rows::{NUMBER, TEXT, fields};
use crate::filter::{Field, Fields, Kind, Schema, Value};

fields!(row: IntentionShown {
    "ID" TEXT => Value::Text(&row.id),
    "Description" TEXT => Value::Text(&row.description),
    "SourceNS" TEXT => Value::Text(&row.source_ns),
    "SourceName" TEXT => Value::Text(&row.source_name),
    "DestinationNS" TEXT => Value::Text(&row.destination_ns),
    "DestinationName" TEXT => Value::Text(&row.destination_name),
    "SourceType" TEXT => Value::Text(&row.source_type),
    "Action" TEXT => Value::Text(&row.action),
    "Meta" Kind::Map => Value::Keyed(&row.meta),
    "Precedence" NUMBER => Value::Number(row.precedence.into()),
});
