//! Reads a file, and names each mistake with its line: also those that only the sidecar finds.

use callboard_common::site_file::{Mistake, SiteFile, section_of};
use callboard_proto::site::{Unit, UnitKind};
use callboard_proto::spelling;
use serde_json::Value;

use super::changes::{keys_of_unit, leaves};
use super::schema::keys_of;
use super::sidecar::{Files, Placed, Sidecar};
use crate::error::Failure;

/// The path of a key in the table of a unit, and what is wrong with it.
type Fault = (Vec<String>, String);

/// Reads the text of the file with this name.
pub(super) fn read(name: &str, text: &str) -> Result<SiteFile, Failure> {
    let file = SiteFile::parse(text).map_err(|mistake| refused(name, vec![mistake]))?;
    let sidecar = Sidecar::find()?;

    let mut mistakes = Vec::new();
    for (service, placements) in &file.description.services {
        for placement in placements {
            let hosts = &file.description.hosts;
            let Some((host, address)) = hosts.iter().find(|it| placement.hosts.contains(it.0))
            else {
                continue;
            };
            let placed = Placed {
                service,
                host,
                address: *address,
                unit: &placement.unit,
            };

            if let Some((key, reason)) = fault(&sidecar, placed)? {
                let table = [section_of(placed.unit), service];
                mistakes.push(file.lines.mistake_on(table, host, &key, &reason));
            }
        }
    }

    if mistakes.is_empty() {
        return Ok(file);
    }
    mistakes.sort_by_key(|mistake| mistake.line);
    mistakes.dedup();
    Err(refused(name, mistakes))
}

fn refused(name: &str, mistakes: Vec<Mistake>) -> Failure {
    let causes = mistakes.into_iter();
    Failure {
        causes: causes
            .map(|Mistake { line, text }| format!("{name}:{line}: {text}"))
            .collect(),
        ..Failure::usage(format!("{name} has a mistake; nothing was changed"))
    }
}

fn fault(sidecar: &Sidecar, placed: Placed<'_>) -> Result<Option<Fault>, Failure> {
    let unit = placed.unit;
    if unit.kind == UnitKind::Sdk {
        return Ok(None);
    }

    let known = keys_of(sidecar, unit.kind);
    if let Some(key) = unit.settings.keys().find(|key| !known.contains_key(*key)) {
        let guess = spelling::nearest(known.keys(), key);
        let guess = guess.map(|near| format!("; did you mean `{near}`?"));
        let reason = format!("unknown key{}", guess.unwrap_or_default());
        return Ok(Some((vec![key.clone()], reason)));
    }

    let refusal =
        |unit: &Unit| sidecar.refusal(Placed { unit, ..placed }, &unit.env, Files::Elsewhere);
    let Some(reason) = refusal(unit)? else {
        return Ok(None);
    };

    // The sidecar would name its flag for the port.
    let mut with_port = unit.clone();
    with_port.settings.insert("port".to_owned(), "auto".into());
    if unit.kind == UnitKind::Sidecar && !unit.is_instance() && refusal(&with_port)?.is_none() {
        let reason = "its settings need a port, such as port = \"auto\"";
        return Ok(Some((Vec::new(), reason.to_owned())));
    }

    // The sidecar knows no lines. The key at fault is one without which it accepts the unit, or else
    // one without which it has another reason.
    let mut suspect = None;
    for key in leaves(&keys_of_unit(unit)).into_keys() {
        match refusal(&without(unit, &key))? {
            None => return Ok(Some((key, reason))),
            Some(other) if other != reason => suspect = suspect.or(Some(key)),
            Some(_) => {}
        }
    }
    Ok(Some((suspect.unwrap_or_default(), reason)))
}

fn without(unit: &Unit, key: &[String]) -> Unit {
    let mut unit = unit.clone();
    match key {
        [name] if name == "command" => unit.command.clear(),
        [name] if name == "stop_signal" => unit.stop_signal = None,
        [name] if name == "forward_signal" => unit.forward_signal.clear(),
        [table, name] if table == "env" => drop(unit.env.remove(name)),
        [tables @ .., name] => {
            let table = tables.iter().try_fold(&mut unit.settings, |outer, inner| {
                outer.get_mut(inner).and_then(Value::as_object_mut)
            });
            table.map(|table| table.remove(name));
        }
        [] => {}
    }
    unit
}
