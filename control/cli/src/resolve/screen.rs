//! Prints the explanation as text.

use callboard_diagnosis::explain::{Explanation, Instance, percent};

use crate::terminal::{Cell, Terminal, Tone};

/// Formats the instances that a call can go to as a table. With `explains`, also shows the rules
/// that were applied, and the other instances with the reason why they are not called.
pub(super) fn screen(
    called_name: &str,
    explanation: &Explanation,
    explains: bool,
    terminal: &Terminal,
) -> String {
    let mut out = String::new();
    if explains {
        for step in &explanation.steps {
            out.push_str(&format!(
                "{} {}\n",
                terminal.paint(Tone::Faint, "-"),
                terminal.wrap(2, step)
            ));
        }
        out.push('\n');
    }

    let (called, others): (Vec<&Instance>, Vec<&Instance>) = explanation
        .instances
        .iter()
        .partition(|instance| instance.share > 0.0);
    if called.is_empty() {
        let text = format!("no instance of {called_name} can be called");
        out.push_str(&format!("{}\n", terminal.paint(Tone::Bad, &text)));
    } else {
        let rows = called_rows(explanation, &called, explains);
        out.push_str(&terminal.table(0, &rows));
    }

    match (explains, others.len()) {
        (_, 0) => {}
        (false, count) => {
            let text = format!("{count} not called; -explain says why");
            out.push_str(&format!("\n{}\n", terminal.paint(Tone::Faint, &text)));
        }
        (true, _) => {
            let mut rows = vec![head(&["NOT CALLED", "ADDRESS", "NODE", "ZONE", "WHY"])];
            rows.extend(others.iter().map(|instance| {
                vec![
                    name(explanation, instance).into(),
                    instance.address.clone().into(),
                    instance.node.clone().into(),
                    or_dash(&instance.zone),
                    instance.reason.clone().into(),
                ]
            }));
            out.push_str(&format!("\n{}", terminal.table(0, &rows)));
        }
    }
    out
}

/// The table of the instances that get calls. It has a column of reasons only if there are any.
fn called_rows(explanation: &Explanation, called: &[&Instance], explains: bool) -> Vec<Vec<Cell>> {
    let has_reasons = explains && called.iter().any(|instance| !instance.reason.is_empty());
    let mut names = vec![
        "SHARE", "INSTANCE", "ADDRESS", "NODE", "ZONE", "WEIGHT", "STATUS",
    ];
    names.extend(has_reasons.then_some("WHY"));

    let mut rows = vec![head(&names)];
    for instance in called {
        let mut row = vec![
            Cell::new(Tone::Strong, percent(instance.share)),
            name(explanation, instance).into(),
            instance.address.clone().into(),
            instance.node.clone().into(),
            or_dash(&instance.zone),
            instance.weight.to_string().into(),
            status(instance),
        ];
        row.extend(has_reasons.then(|| Cell::from(instance.reason.clone())));
        rows.push(row);
    }
    rows
}

fn head(names: &[&str]) -> Vec<Cell> {
    names
        .iter()
        .map(|name| Cell::new(Tone::Faint, *name))
        .collect()
}

/// The instance's id, with its service if that is not the requested one.
fn name(explanation: &Explanation, instance: &Instance) -> String {
    if instance.service == explanation.service {
        instance.id.clone()
    } else {
        format!("{} ({})", instance.id, instance.service)
    }
}

fn or_dash(text: &str) -> Cell {
    if text.is_empty() {
        "-".into()
    } else {
        text.into()
    }
}

fn status(instance: &Instance) -> Cell {
    let tone = match instance.status {
        "passing" => Tone::Good,
        "warning" => Tone::Warning,
        _ => Tone::Bad,
    };
    Cell::new(tone, instance.status)
}
