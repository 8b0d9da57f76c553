//! The output of `hoard rebalance --dry-run`.

use scatterhoard_api::{Change, Preview, Step, StepKind};

use crate::output::format::{compare_names, format_age, format_table};
use crate::output::numbers::{format_bytes, format_share};

/// The steps, the slots of each member, and the totals.
pub(super) fn render(preview: &Preview) -> String {
    let mut members: Vec<_> = preview.members.iter().collect();
    members.sort_by(|a, b| compare_names(&a.name, &b.name));
    let slots = |count| format!("{count} ({})", format_share(count));
    let rows = members.into_iter().map(|it| {
        let counts = [it.stored_slots, it.led_slots].map(|it| [slots(it.before), slots(it.after)]);
        std::iter::once(it.name.clone()).chain(counts.concat()).collect()
    });
    let members = format_table(&["MEMBER", "SLOTS STORED", "AFTER", "SLOTS LED", "AFTER"], rows);
    if preview.steps.is_empty() && preview.complete {
        let (count, setting) = (preview.partitions.before, &preview.setting);
        return format!(
            "{members}\npartitions: {count} (setting: {setting})\nnothing is left to do\n"
        );
    }
    let titles = ["STEP", "SLOTS", "FROM", "TO", "SIZE", "NOTE"];
    let steps = format_table(&titles, preview.steps.iter().map(row));
    format!("{steps}\n{members}\n{}", totals(preview))
}

/// The number of partitions, the steps of each kind, and the bytes with their time, as lines.
pub(super) fn totals(preview: &Preview) -> String {
    let (Change { before, after }, setting) = (preview.partitions, &preview.setting);
    let mut text = format!(
        "partitions: {before} now, {after} after (setting: {setting})\nstill to do: {}\n",
        counts(preview)
    );
    if preview.moved_bytes > 0 {
        let [size, rate] =
            [preview.moved_bytes, preview.transfer_rate].map(|it| format_bytes(it as f64));
        text += &match preview.seconds_min.map(format_age) {
            Some(time) => format!("to copy: {size}, in at least {time} at {rate}/s per node\n"),
            None => format!("to copy: {size}, without a limit on the rate\n"),
        };
    }
    text.extend(preview.eviction.as_ref().map(|it| format!("warning: {it}\n")));
    if !preview.complete {
        text += "more steps follow than a preview can show\n";
    } else if setting.parse().is_ok_and(|count| after > count) {
        text += "the setting is not reached: check that the keys which cannot be evicted fit into maxmemory\n";
    }
    text
}

/// The number of steps of each kind.
pub(super) fn counts(preview: &Preview) -> String {
    let count = |kind, one, many| match preview.steps.iter().filter(|it| it.kind == kind).count() {
        1 => format!("1 {one}"),
        count => format!("{count} {many}"),
    };
    let counts = [
        count(StepKind::Move, "move", "moves"),
        count(StepKind::Leader, "leader change", "leader changes"),
        count(StepKind::Reshape, "split or merge", "splits or merges"),
    ];
    counts.join(", ")
}

fn row(step: &Step) -> Vec<String> {
    let (Change { before, after }, [first, last]) = (step.partitions, step.slots);
    let action = match step.kind {
        StepKind::Move if step.from.is_none() => "add replica".to_owned(),
        StepKind::Move if step.to.is_none() => "remove replica".to_owned(),
        StepKind::Move => "move replica".to_owned(),
        StepKind::Leader => "change leader".to_owned(),
        StepKind::Reshape if before == 1 => format!("split into {after}"),
        StepKind::Reshape if after == 1 => format!("merge {before}"),
        StepKind::Reshape => format!("reshape {before} into {after}"),
        StepKind::Unknown => "other".to_owned(),
    };
    let is_copy = step.kind == StepKind::Move && step.to.is_some();
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    vec![
        action,
        step.database.map_or_else(|| format!("{first}-{last}"), |it| format!("database {it}")),
        or_dash(step.from.clone()),
        or_dash(step.to.clone()),
        or_dash(is_copy.then(|| format_bytes(step.bytes as f64))),
        if step.running { "in progress" } else { "" }.to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESPONSE: &str = r#"{
      "setting": "auto", "partitions": {"before": 1, "after": 2}, "complete": true,
      "moved_bytes": 3145728, "transfer_rate": 1048576, "seconds_min": 3,
      "steps": [
        {"kind": "move", "slots": [0, 16383], "database": 1, "to": "b", "bytes": 1048576,
         "partitions": {"before": 1, "after": 1}, "running": true},
        {"kind": "reshape", "slots": [0, 16383], "bytes": 0,
         "partitions": {"before": 1, "after": 2}, "running": false},
        {"kind": "move", "slots": [8192, 16383], "from": "a", "to": "b", "bytes": 2097152,
         "partitions": {"before": 1, "after": 1}, "running": false}
      ],
      "members": [
        {"name": "b", "stored_slots": {"before": 0, "after": 8192}, "led_slots": {"before": 0, "after": 0}},
        {"name": "a", "stored_slots": {"before": 16384, "after": 8192},
         "led_slots": {"before": 16384, "after": 16384}}
      ]
    }"#;

    #[test]
    fn a_preview_has_steps_members_and_totals() {
        let mut preview: Preview = serde_json::from_str(RESPONSE).unwrap();
        assert_eq!(
            render(&preview),
            "\
STEP          SLOTS       FROM  TO  SIZE  NOTE
add replica   database 1  -     b   1M    in progress
split into 2  0-16383     -     -   -
move replica  8192-16383  a     b   2M

MEMBER  SLOTS STORED    AFTER         SLOTS LED       AFTER
a       16384 (100.0%)  8192 (50.0%)  16384 (100.0%)  16384 (100.0%)
b       0 (0.0%)        8192 (50.0%)  0 (0.0%)        0 (0.0%)

partitions: 1 now, 2 after (setting: auto)
still to do: 2 moves, 0 leader changes, 1 split or merge
to copy: 3M, in at least 3s at 1M/s per node
"
        );
        preview.steps.clear();
        assert!(render(&preview).ends_with("\nnothing is left to do\n"));
        preview.complete = false;
        assert!(render(&preview).ends_with("\nmore steps follow than a preview can show\n"));
    }
}
