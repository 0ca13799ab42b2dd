//! Extracts the metrics and labels from a PromQL expression. promtool checks the syntax.
//!
//! An unknown keyword is taken for a metric, so an expression that is misread fails the test.

use anyhow::{Context, Result};

const KEYWORDS: [&str; 8] = ["and", "or", "unless", "bool", "sum", "min", "max", "count"];

/// A metric name with its label matchers. A sample in the exposition format starts with the same syntax.
#[derive(Debug)]
pub(super) struct Selector<'a> {
    pub(super) metric: &'a str,
    /// Each label and its value or regular expression.
    pub(super) labels: Vec<(&'a str, &'a str)>,
    /// It follows an `on` clause and no later `by` clause, so it only selects among other series.
    pub(super) is_filter: bool,
}

#[derive(Debug, Default)]
pub(super) struct Query<'a> {
    pub(super) selectors: Vec<Selector<'a>>,
    /// The labels of each `by` clause.
    pub(super) groupings: Vec<Vec<&'a str>>,
    /// The labels of all `on` clauses.
    pub(super) joined_on: Vec<&'a str>,
}

pub(super) fn parse(expression: &str) -> Result<Query<'_>> {
    let mut query = Query::default();
    let mut rest = expression;
    let mut is_filter = false;
    while let Some(start) = rest.find(|c: char| c.is_ascii_alphabetic() || c == '[') {
        rest = &rest[start..];
        if enclosed(&mut rest, '[', ']').is_some() {
            continue;
        }
        let (word, after) = rest.split_at(rest.find(|c| !is_name(c)).unwrap_or(rest.len()));
        rest = after.trim_start();
        if word == "offset" {
            rest = rest.trim_start_matches(is_name);
        } else if word == "by" || word == "on" {
            is_filter = word == "on";
            let labels =
                enclosed(&mut rest, '(', ')').context("find a list of labels")?.split(',').map(str::trim);
            if word == "by" { query.groupings.push(labels.collect()) } else { query.joined_on.extend(labels) }
        } else if !KEYWORDS.contains(&word) && !rest.starts_with('(') {
            let matchers =
                enclosed(&mut rest, '{', '}').into_iter().flat_map(|all| all.split_terminator(','));
            query.selectors.push(Selector {
                metric: word,
                labels: matchers.map(matcher).collect::<Result<_>>()?,
                is_filter,
            });
        }
    }
    Ok(query)
}

fn matcher(text: &str) -> Result<(&str, &str)> {
    let (label, value) = text.split_once('"').with_context(|| format!("parse the matcher {text}"))?;
    Ok((label.trim_matches(|c| !is_name(c)), value.trim_end().trim_end_matches('"')))
}

/// If `text` starts with `open`, consumes it up to `close` and returns what is between them.
fn enclosed<'a>(text: &mut &'a str, open: char, close: char) -> Option<&'a str> {
    let (inside, rest) = text.strip_prefix(open)?.split_once(close)?;
    *text = rest;
    Some(inside)
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}
