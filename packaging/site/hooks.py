"""MkDocs hooks that let the site use the manual's Markdown as it is written for a code host."""

import posixpath
import re
import subprocess
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[2]
INDEX = "docs/README.md"
# A search lists these after the pages for users.
BACKGROUND_PAGES = ("docs/adr/", "docs/contributing/", "tests/", "CHANGELOG.md")
# State diagrams are narrow enough for a phone.
WIDE_DIAGRAM = re.compile(r'<pre class="mermaid">(?!<code>stateDiagram).*?</pre>', re.S)
LINK = re.compile(r"\[([^\]]+)\]\(([^)#]+)\)")
# Code comes first, because some of it looks like a link.
CODE_OR_TARGET = re.compile(r"```.*?```|`[^`]*`|\]\((?P<path>[^)#:\s]+)(?=[)#])", re.S)
LIST_MARKER = re.compile(r"([-*]|\d+\.) +")
SEARCH_PATCHES = {
    # Lunr identifies a node of its word graph by joining labels and ids. Without a separator, two nodes can collide,
    # and a search for the words below them fails.
    "e=e+s+o.id}": 'e=e+s+o.id+","}',
    # A leading dash excludes a word, so a flag such as --accept-loss would be a syntax error.
    '.trim().split(/"([^"]+)"/g)': r'.replace(/(^|\s)--(?=\w)/g,"$1").trim().split(/"([^"]+)"/g)',
}


def resolve(page: str, link: str) -> str:
    """Returns the path in the repository that a page's relative link refers to."""
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def page_for(path: str) -> str:
    """Returns the page that shows a file or folder of the repository."""
    if (ROOT / path).is_dir():
        return f"{path}/README.md"
    return path if path.endswith(".md") else f"{path}.md"


def index_links(text: str) -> list[dict[str, str]]:
    return [{title: page_for(resolve(INDEX, link))} for title, link in LINK.findall(text)]


def on_config(config: MkDocsConfig) -> None:
    """Derives the navigation from the index: a heading is a section, and a table row is a subsection."""
    config.nav = [{"Quick start": "README.md"}, {"Contents": INDEX}]
    for section in (ROOT / INDEX).read_text(encoding="utf-8").split("\n## ")[1:]:
        title, *lines = section.splitlines()
        entries: list[dict[str, Any]] = []
        for line in lines:
            links = index_links(line)
            if links and line.startswith("|"):
                entries.append({line.split("|")[1].strip(): links})
            else:
                entries.extend(links)
        config.nav.append({title: entries})


def source_page(path: str) -> str:
    """Returns a page with the text of a source file, or with the list of a folder's files."""
    if (ROOT / path).is_dir():
        names = subprocess.check_output(["git", "ls-files"], cwd=ROOT / path, text=True).splitlines()
        body = "\n".join(f"- [`{name}`]({name})" for name in names if not Path(name).name.startswith("."))
    else:
        body = f"````{Path(path).suffix[1:]}\n{(ROOT / path).read_text(encoding='utf-8')}\n````"
    return f"---\nsearch:\n  exclude: true\n---\n# {path}\n\n{body}\n"


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Adds a page for each source file and folder that the manual links to."""
    pending = list(files.documentation_pages())
    while pending:
        page = pending.pop()
        for match in CODE_OR_TARGET.finditer(page.content_string):
            if not match["path"]:
                continue
            path = resolve(page.src_uri, match["path"])
            is_included = files.get_file_from_path(path) or files.get_file_from_path(page_for(path))
            if not is_included and (ROOT / path).exists():
                generated = File.generated(config, page_for(path), content=source_page(path))
                files.append(generated)
                pending.append(generated)


def normalize_blocks(markdown: str) -> str:
    """Rewrites CommonMark for Python-Markdown, which needs blank lines before blocks and four spaces per list level."""
    lines: list[str] = []
    item_indents: list[int] = []  # The column at which the content of each open list item starts.
    fence = None
    for line in markdown.splitlines():
        text = line.lstrip(" ")
        indent = len(line) - len(text)
        previous = lines[-1].strip() if lines else ""
        if fence:
            lines.append("    " * len(item_indents) + line[min(indent, item_indents[-1] if item_indents else 0) :])
            if text.rstrip() == fence:
                fence = None
            continue
        if not text:
            lines.append("")
            continue
        marker = LIST_MARKER.match(text)
        opening = re.match(r"`{3,}", text)
        starts_table = text.startswith("|") and not previous.startswith("|")
        starts_block = marker or opening or text.startswith("#") or starts_table
        if starts_block or not previous or previous.startswith("```"):
            while item_indents and indent < item_indents[-1]:
                item_indents.pop()
            lines.append("")
        if text.startswith("|"):
            # A code host unescapes a pipe in a table's inline code. Python-Markdown needs no escape there.
            text = re.sub(r"`[^`]*`", lambda code: code[0].replace("\\|", "|"), text)
        lines.append("    " * len(item_indents) + text if item_indents or marker else " " * indent + text)
        if marker:
            item_indents.append(indent + marker.end())
        if opening:
            fence = opening[0]
    return "\n".join(lines)


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    def link_to_page(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = page_for(resolve(page.file.src_uri, match["path"]))
        if not files.get_file_from_path(target):
            return match[0]
        return "](" + posixpath.relpath(target, posixpath.dirname(page.file.src_uri) or ".")

    if page.file.src_uri.startswith(BACKGROUND_PAGES):
        page.meta["search"] = {"boost": 0.2, **page.meta.get("search", {})}
    return normalize_blocks(CODE_OR_TARGET.sub(link_to_page, markdown))


def on_post_page(output: str, page: Page, config: MkDocsConfig) -> str:
    """Loads Mermaid, which has 3.5 MB, only on the pages with a diagram, and lets wide diagrams scroll."""
    if 'class="mermaid"' not in output:
        return output
    output = WIDE_DIAGRAM.sub(r'<div class="diagram">\g<0></div>', output)
    script = "../" * page.url.count("/") + "assets/mermaid.min.js"
    return output.replace("</head>", f'<script src="{script}"></script></head>', 1)


def on_post_build(config: MkDocsConfig) -> None:
    """Corrects the theme's search, which has no options for these cases."""
    [worker] = Path(config.site_dir).glob("assets/javascripts/workers/search.*.min.js")
    script = worker.read_text(encoding="utf-8")
    for original, replacement in SEARCH_PATCHES.items():
        if script.count(original) != 1:
            raise PluginError(f"the theme's search has changed: update {original} in SEARCH_PATCHES")
        script = script.replace(original, replacement)
    worker.write_text(script, encoding="utf-8")
