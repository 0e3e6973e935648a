//! Removes the series of topics and groups that a reader may not describe. It works on the text of a page, because
//! that is what nodes relay to each other.

use vltava_model::access::ResourceType;

use super::Sample;

const HIDDEN_SERIES: &str = "vltava_hidden_series";
const HELP: &str = "Series of topics and groups that this user may not describe.";

/// A gauge counts what was removed, since a missing series would otherwise silence an alert unnoticed. It is the
/// page's last metric, and continues the count of a node that has filtered the page before.
pub fn visible_series(page: &str, may_describe: impl Fn(ResourceType, &str) -> bool) -> String {
    // Only at the start of a line, since a group's name can be any text.
    let gauge_start = page.find(&format!("\n# HELP {HIDDEN_SERIES} ")).map_or(page.len(), |at| at + 1);
    let (page, gauge) = page.split_at(gauge_start);
    let mut hidden: u32 = gauge.split_whitespace().next_back().and_then(|it| it.parse().ok()).unwrap_or(0);
    let mut visible = String::with_capacity(page.len());
    for line in page.split_inclusive('\n') {
        let is_visible = line.starts_with('#')
            || labels(line).all(|(label, value)| match label {
                "topic" => may_describe(ResourceType::Topic, &value),
                "group" => may_describe(ResourceType::Group, &value),
                "labels" => are_client_labels_visible(&value, &may_describe),
                _ => true,
            });
        if is_visible {
            visible.push_str(line);
        } else {
            hidden = hidden.saturating_add(1);
        }
    }
    Sample::gauge(HIDDEN_SERIES, HELP, hidden.into()).write(&mut visible);
    visible
}

/// The same for the labels that a client has pushed with a metric (KIP-714), as in `topic=orders,partition=0`.
pub fn are_client_labels_visible(labels: &str, may_describe: impl Fn(ResourceType, &str) -> bool) -> bool {
    labels.split(',').all(|label| match label.split_once('=') {
        Some(("topic", name)) => may_describe(ResourceType::Topic, name),
        Some(("group_id", name)) => may_describe(ResourceType::Group, name),
        Some(("transactional_id", name)) => may_describe(ResourceType::TransactionalId, name),
        _ => true,
    })
}

/// The names and unescaped values of a series' labels.
fn labels(line: &str) -> impl Iterator<Item = (&str, String)> {
    let mut rest = line.split_once('{').map_or("", |(_, labels)| labels);
    std::iter::from_fn(move || {
        let (label, quoted) = rest.split_once("=\"")?;
        let mut chars = quoted.chars();
        let mut value = String::new();
        loop {
            match chars.next()? {
                '"' => break,
                '\\' => value.push(chars.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })?),
                other => value.push(other),
            }
        }
        rest = chars.as_str().trim_start_matches(',');
        Some((label, value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::MetricValue;

    const GROUP: &str = "a\\\",topic=\"orders\"}\n";

    fn page(series: &[[&str; 2]]) -> String {
        let values = series.iter().map(|labels| (labels.map(str::to_owned).to_vec(), 1.0)).collect();
        let value = MetricValue::Gauges { labels: &["group", "topic"], values };
        let mut page = String::new();
        Sample { name: "vltava_lag", help: "Lag.", value }.write(&mut page);
        Sample::gauge("vltava_topics", "Topics.", 2.0).write(&mut page);
        page
    }

    fn with_count(page: &str, hidden: u32) -> String {
        let mut page = page.to_owned();
        Sample::gauge(HIDDEN_SERIES, HELP, hidden.into()).write(&mut page);
        page
    }

    #[test]
    fn a_series_needs_the_permission_for_each_name_in_it() {
        let all = page(&[[GROUP, "orders"], [GROUP, "payroll"], ["audit", "orders"]]);
        assert_eq!(visible_series(&all, |_, _| true), with_count(&all, 0));
        let visible = visible_series(&all, |kind, name| {
            name == if kind == ResourceType::Topic { "orders" } else { GROUP }
        });
        assert_eq!(visible, with_count(&page(&[[GROUP, "orders"]]), 2));
    }

    #[test]
    fn a_relayed_page_has_one_count_for_both_nodes() {
        let all = page(&[["audit", "orders"], ["audit", "payroll"], ["audit", "salaries"]]);
        let relayed = visible_series(&all, |_, name| name != "payroll");
        let visible = visible_series(&relayed, |_, name| name != "salaries");
        assert_eq!(visible, with_count(&page(&[["audit", "orders"]]), 2));
    }

    #[test]
    fn a_name_that_looks_like_the_gauge_does_not_end_the_page() {
        let all = page(&[["\n# HELP vltava_hidden_series x", "orders"], ["audit", "orders"]]);
        assert_eq!(visible_series(&all, |_, _| true), with_count(&all, 0));
    }

    #[test]
    fn a_series_that_a_client_has_pushed_needs_the_permission_too() {
        for label in ["topic", "group_id", "transactional_id"] {
            let page = format!("vltava_client_gauge{{name=\"rate\",labels=\"node=1,{label}=payroll\"}} 1\n");
            assert_eq!(visible_series(&page, |_, name| name == "payroll"), with_count(&page, 0));
            assert!(!visible_series(&page, |_, _| false).contains("payroll"), "{label}");
        }
    }
}
