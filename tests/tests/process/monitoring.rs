//! The documentation of the metrics, the alert rules and the dashboard match what nodes export.

use std::collections::{BTreeMap, BTreeSet};

use scatterhoard_pending::Request;
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, http_get};

const DOCUMENTATION: &str = include_str!("../../../docs/monitoring/metrics.md");
const ALERTS: &str = include_str!("../../../docs/monitoring/alerts.yml");
const DASHBOARD: &str = include_str!("../../../docs/monitoring/dashboard.json");

/// The type and the labels of a metric.
#[derive(Debug, Default, PartialEq, Eq)]
struct Metric<'a> {
    kind: &'a str,
    labels: BTreeSet<&'a str>,
}

/// The list of all metrics. Each is written `name` or `name{label,label}`, and the end of its name gives its type.
fn documented_metrics() -> BTreeMap<&'static str, Metric<'static>> {
    let (_, list) = DOCUMENTATION.split_once("\n## All metrics\n").expect("the page has the list");
    let code_spans = list.split('`').skip(1).step_by(2);
    let metrics = code_spans.filter(|span| span.starts_with("hoard_")).map(|span| {
        let (name, labels) = span.split_once('{').unwrap_or((span, ""));
        let labels = labels.split([',', '}']).filter(|label| !label.is_empty()).collect();
        let kind = if name.ends_with("_total") {
            "counter"
        } else if name.ends_with("_duration_seconds") {
            "histogram"
        } else {
            "gauge"
        };
        (name, Metric { kind, labels })
    });
    metrics.collect()
}

/// Adds the metrics of a page in the text format of Prometheus.
fn add_exported<'a>(page: &'a str, metrics: &mut BTreeMap<&'a str, Metric<'a>>) {
    let mut current = "";
    for line in page.lines() {
        if let Some(family) = line.strip_prefix("# TYPE ") {
            let (name, kind) = family.split_once(' ').expect("a name and a type");
            metrics.entry(name).or_default().kind = kind;
            current = name;
        } else if !line.starts_with('#') {
            assert!(line.starts_with(current), "{line} is not in the family {current}");
            // The name of a label is the word before `="`. Histograms have `le` in addition.
            let before_values = line.split("=\"").collect::<Vec<_>>();
            let (_, before_values) = before_values.split_last().expect("a split text has parts");
            let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
            let labels = before_values.iter().filter_map(|it| it.rsplit(|c| !is_word(c)).next());
            let metric = metrics.get_mut(current).expect("its type comes first");
            metric.labels.extend(labels.filter(|&label| label != "le"));
        }
    }
}

#[test]
fn the_documented_metrics_are_those_of_a_running_cluster() {
    let cluster = Cluster::new(2);
    // Metrics with labels have no series before the first command, error, or queue.
    let mut client = cluster.client();
    assert_eq!(client.execute_with_retries(&[b"SET", b"a", b"1"]), Value::ok());
    let mut register = Vec::new();
    Request::Register.encode(&mut register);
    let registered = client.execute_with_retries(&[b"HOARD.PENDING", b"likes:1", &register]);
    assert!(matches!(registered, Value::Bulk(_)), "{registered:?}");

    let page = |node| http_get(cluster.ports(node).http(), "/metrics").expect("it answers").body;
    let pages = [page(0), page(1)];
    let mut exported = BTreeMap::new();
    pages.iter().for_each(|page| add_exported(page, &mut exported));
    // It has no series before a thousand reads; a simulated test checks them.
    exported.entry("hoard_estimated_hit_ratio").or_default().labels.insert("memory");
    let documented = documented_metrics();
    for name in exported.keys().chain(documented.keys()) {
        assert_eq!(documented.get(name), exported.get(name), "{name}: documented and exported");
    }
}

#[test]
fn alert_rules_and_the_dashboard_use_only_documented_metrics() {
    let documented = documented_metrics();
    let files =
        [("alerts.yml", ALERTS), ("dashboard.json", DASHBOARD), ("metrics.md", DOCUMENTATION)];
    for (file, text) in files {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let used: BTreeSet<_> = words.filter(|word| word.starts_with("hoard_")).collect();
        assert!(used.len() > 10, "{file} uses only {used:?}");
        for name in used {
            // The series of a histogram.
            let family = name.strip_suffix("_bucket").unwrap_or(name);
            assert!(documented.contains_key(family), "{file}: {name} does not exist");
        }
    }
}

#[test]
fn every_alert_explains_itself() {
    let rules: Vec<_> = ALERTS.split("- alert: ").skip(1).collect();
    assert!(rules.len() > 10, "only {} rules", rules.len());
    for rule in rules {
        for field in ["severity: ", "summary: ", "description: "] {
            assert!(rule.contains(field), "no {field}in {rule}");
        }
    }
}
