//! Renders the part of Markdown that the manual uses: headings, paragraphs, lists, tables, code,
//! emphasis and links. All text is escaped, and images are left out.

use maud::{Html, html};

/// Returns the URL for the target of a link, or `None` to show only the link's text.
pub(super) type LinkResolver<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) fn render(text: &str, links: LinkResolver<'_>) -> Html {
    blocks(&text.lines().collect::<Vec<_>>(), links)
}

/// Returns the length of the marker, such as `- ` or `12. `, if the line begins an item of a list.
fn marker(line: &str) -> Option<usize> {
    let (first, _) = line.split_once(' ')?;
    let is_number = first.strip_suffix('.').is_some_and(|number| number.parse::<u8>().is_ok());
    (first == "-" || is_number).then_some(first.len() + 1)
}

fn blocks(mut lines: &[&str], links: LinkResolver<'_>) -> Html {
    let mut all = Vec::new();
    while let [first, rest @ ..] = lines {
        let extent = |goes_on: fn(&str) -> bool| 1 + rest.iter().take_while(|l| goes_on(l)).count();
        let (length, block) = if first.is_empty() || first.starts_with("![") {
            (1, html! {})
        } else if first.starts_with("```") {
            let end = extent(|line| !line.starts_with("```"));
            (end + 1, html! { pre { code { (lines[1..end].join("\n")) } } })
        } else if first.starts_with('#') {
            (1, heading(first, links))
        } else if first.starts_with('|') {
            let end = extent(|line| line.starts_with('|'));
            (end, table(&lines[..end], links))
        } else if marker(first).is_some() {
            let end = extent(|l| l.is_empty() || l.starts_with(' ') || marker(l).is_some());
            (end, list(&lines[..end], links))
        } else {
            let end = extent(|l| !l.is_empty() && !l.starts_with("```") && !l.starts_with("- "));
            (end, html! { p { (inline(&lines[..end].join(" "), links)) } })
        };
        all.push(block);
        lines = lines.get(length..).unwrap_or_default();
    }
    html! { @for block in all { (block) } }
}

fn heading(line: &str, links: LinkResolver<'_>) -> Html {
    let (level, text) = line.split_once(' ').unwrap_or_default();
    let kept = text.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    let id = kept.collect::<String>().to_lowercase().replace(' ', "-");
    html! {
        @match level {
            "#" => h1 { (inline(text, links)) },
            "##" => h2 id=(id) { (inline(text, links)) },
            _ => h3 id=(id) { (inline(text, links)) },
        }
    }
}

fn table(lines: &[&str], links: LinkResolver<'_>) -> Html {
    let cells = |line: &str| -> Vec<Html> {
        let line = line.replace("\\|", "\0");
        let cells = line.trim().trim_matches('|').split('|');
        cells.map(|cell| inline(&cell.trim().replace('\0', "|"), links)).collect()
    };
    html! {
        table.stack {
            thead { tr { @for cell in cells(lines[0]) { th { (cell) } } } }
            @for line in lines.iter().skip(2) { tr { @for cell in cells(line) { td { (cell) } } } }
        }
    }
}

fn list(lines: &[&str], links: LinkResolver<'_>) -> Html {
    let items = lines.chunk_by(|_, next| marker(next).is_none()).map(|item| {
        let indent = marker(item[0]).unwrap_or(0);
        let rest = item[1..].iter().map(|line| {
            let spaces = line.len() - line.trim_start_matches(' ').len();
            &line[spaces.min(indent)..]
        });
        blocks(&[&item[0][indent..]].into_iter().chain(rest).collect::<Vec<_>>(), links)
    });
    let items = html! { @for item in items { li { (item) } } };
    html! {
        @match lines[0].split_once(". ").filter(|_| !lines[0].starts_with('-')) {
            Some((first, _)) => ol start=(first) { (items) },
            None => ul { (items) },
        }
    }
}

fn inline(mut text: &str, links: LinkResolver<'_>) -> Html {
    let mut all = Vec::new();
    while let Some(start) = text.find(['`', '*', '[']) {
        let (plain, rest) = text.split_at(start);
        let (marked, rest) = span(rest, links).unwrap_or((html! { (rest[..1]) }, &rest[1..]));
        all.push(html! { (plain) (marked) });
        text = rest;
    }
    html! { @for part in all { (part) } (text) }
}

/// Renders the code, emphasis or link at the start of `text`, and returns the text after it.
fn span<'a>(text: &'a str, links: LinkResolver<'_>) -> Option<(Html, &'a str)> {
    let between = |mark: &str| text.strip_prefix(mark)?.split_once(mark);
    if let Some((code, rest)) = between("`") {
        return Some((html! { code { (code) } }, rest));
    }
    if let Some((strong, rest)) = between("**") {
        return Some((html! { strong { (inline(strong, links)) } }, rest));
    }
    if let Some((stressed, rest)) = between("*").filter(|(inner, _)| !inner.starts_with(' ')) {
        return Some((html! { em { (inline(stressed, links)) } }, rest));
    }
    let (label, rest) = text.strip_prefix('[')?.split_once("](")?;
    let (target, rest) = rest.split_once(')').filter(|_| !label.contains(" ["))?;
    let label = inline(label, links);
    Some((
        html! { @if let Some(url) = links(target) { a href=(url) { (label) } } @else { (label) } },
        rest,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_and_spans_are_rendered_and_text_is_escaped() {
        let text = "## A `b`?\n\n2. *x* <i>\n   [y](z)\n\n   ```sh\n   a **b**\n   ```\n\n\
                    | h |\n|---|\n| `a\\|b` |";
        assert_eq!(
            render(text, &|link| Some(format!("/{link}"))).into_string(),
            "<h2 id=\"a-b\">A <code>b</code>?</h2><ol start=\"2\"><li><p><em>x</em> &lt;i&gt; \
             <a href=\"/z\">y</a></p><pre><code>a **b**</code></pre></li></ol>\
             <table class=\"stack\"><thead><tr><th>h</th></tr></thead><tr><td><code>a|b</code>\
             </td></tr></table>"
        );
    }
}
