//! Builds a page of `docs/reference/`. The CLI's tests use this module too.

/// Markdown blocks, in the order in which they appear.
pub(crate) struct Page {
    blocks: Vec<String>,
}

impl Page {
    /// Starts a page. `source` tells contributors what to edit instead of it.
    pub(crate) fn new(title: &str, source: &str) -> Self {
        let notice = format!("<!-- Generated from {source}. Do not edit this page. -->");
        Self { blocks: vec![format!("# {title}"), notice] }
    }

    pub(crate) fn heading(&mut self, level: usize, title: &str) {
        self.blocks.push(format!("{} {title}", "#".repeat(level)));
    }

    /// Adds Markdown, unless it is empty.
    pub(crate) fn text(&mut self, text: &str) {
        if !text.trim().is_empty() {
            self.blocks.push(link_paths(text.trim()));
        }
    }

    /// Adds a table, unless it has no rows.
    pub(crate) fn table<const N: usize>(&mut self, header: [&str; N], rows: &[[String; N]]) {
        if rows.is_empty() {
            return;
        }
        let mut lines = vec![table_row(&header), table_row(&["---"; N])];
        lines.extend(rows.iter().map(|row| table_row(row)));
        self.text(&lines.join("\n"));
    }

    /// Adds Markdown in which each paragraph of lines like `@NAME TEXT` becomes a table. `row` gets both parts.
    pub(crate) fn outline<const N: usize>(
        &mut self,
        outline: &str,
        header: [&str; N],
        mut row: impl FnMut(&str, &str) -> [String; N],
    ) {
        for paragraph in outline.split("\n\n") {
            if !paragraph.starts_with('@') {
                self.text(paragraph);
                continue;
            }
            let mut rows = Vec::new();
            for line in paragraph.lines() {
                let (name, text) = line.trim_start_matches('@').split_once(' ').expect(line);
                rows.push(row(name, text));
            }
            self.table(header, &rows);
        }
    }

    pub(crate) fn finish(self) -> String {
        self.blocks.join("\n\n") + "\n"
    }
}

fn table_row(cells: &[impl AsRef<str>]) -> String {
    let mut row = String::from("|");
    for cell in cells {
        for word in cell.as_ref().split_whitespace() {
            row.push(' ');
            row.push_str(&word.replace('|', "\\|"));
        }
        row.push_str(" |");
    }
    row
}

/// Turns each word that begins with `docs/` into a link. The sources have plain paths, because terminals show them too.
fn link_paths(text: &str) -> String {
    let mut linked = String::new();
    for word in text.split_inclusive(char::is_whitespace) {
        match word.strip_prefix("docs/") {
            Some(rest) => {
                let path = rest.trim_end().trim_end_matches(['.', ',']);
                let punctuation = &rest[path.len()..];
                linked.push_str(&format!("[{path}](../{path}){punctuation}"));
            }
            None => linked.push_str(word),
        }
    }
    linked
}
