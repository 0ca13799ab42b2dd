//! Warns of a shell's patterns in the paths that a class leaves out of its volume. Only `*` is a wildcard there. No I/O.

use decree_crds::DecisionEngine;
use decree_wire::file_state::exclusion_error;

/// One warning for each path that has `{a,b}`, `?` or `[0-9]`. Such a path is valid, because a file can have that name.
pub(super) fn warnings(engine: &DecisionEngine) -> Vec<String> {
    let mut warnings = Vec::new();
    for agent in &engine.spec.agents {
        let Some(volume) = agent.volume() else { continue };
        let fields = [
            ("snapshot.volume.exclude", &volume.exclude),
            ("app.stateCheckIgnore", &agent.app.state_check_ignore),
        ];
        for (field, paths) in fields {
            let found = paths.iter().filter_map(|path| warning(path));
            warnings.extend(found.map(|text| format!("spec.agents[{}].{field}: {text}", agent.class)));
        }
    }
    warnings
}

fn warning(path: &str) -> Option<String> {
    let paths: Vec<String> = alternatives(path).iter().map(|path| with_stars(path)).collect();
    if paths == [path] {
        return None;
    }
    let remedy = if paths.iter().all(|path| exclusion_error(path).is_none()) {
        let quoted: Vec<String> = paths.iter().map(|path| format!("{path:?}")).collect();
        format!("Write {} instead.", quoted.join(" and "))
    } else {
        "List each name instead.".into()
    };
    Some(format!("{path:?} probably matches nothing, because only * is a wildcard. {remedy}"))
}

/// Expands the first `{a,b}` into one path for each alternative.
fn alternatives(path: &str) -> Vec<String> {
    let expand = || {
        let (start, rest) = path.split_once('{')?;
        let (choices, end) = rest.split_once('}')?;
        choices
            .contains(',')
            .then(|| choices.split(',').map(|choice| format!("{start}{choice}{end}")).collect())
    };
    expand().unwrap_or_else(|| vec![path.to_owned()])
}

/// Replaces the part of each segment from its first to its last pattern with one `*`.
fn with_stars(path: &str) -> String {
    let replace = |segment: &str| {
        let is_enclosed =
            |open, close| segment.split_once(open).is_some_and(|(_, rest)| rest.contains(close));
        let has_pattern = segment.contains('?')
            || is_enclosed('[', ']')
            || (is_enclosed('{', '}') && segment.contains(','));
        match segment.find(['*', '?', '[', '{']).zip(segment.rfind(['*', '?', ']', '}'])) {
            Some((first, last)) if has_pattern => format!("{}*{}", &segment[..first], &segment[last + 1..]),
            _ => segment.to_owned(),
        }
    };
    path.split('/').map(replace).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_of_a_shell_is_rewritten_with_stars() {
        for (path, remedy) in [
            ("/*.{log,tmp}", r#"Write "/*.log" and "/*.tmp" instead."#),
            ("/logs/app.log.?", r#"Write "/logs/app.log.*" instead."#),
            ("/app-[0-9][0-9]*.log", r#"Write "/app-*.log" instead."#),
            ("/{a,b}/é?.{x,y}", r#"Write "/a/é*" and "/b/é*" instead."#),
            ("/[0-9]*", "List each name instead."),
        ] {
            let text = warning(path).unwrap();
            assert!(text.ends_with(remedy), "{text}");
        }
    }

    #[test]
    fn other_paths_get_no_warning() {
        for path in ["/*.log", "/cache/*", "/a,b", "/{name}", "/a]b[", "/shop.db/users/last_seen"] {
            assert_eq!(warning(path), None, "{path}");
        }
    }
}
