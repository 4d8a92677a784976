// Searches the manual for the words as they are typed.
//
// This replaces the script of MkDocs, whose query language gives `-` and `:` a meaning, and fails on `--undo`.

{
  const RESULTS_MAX = 50;
  const EXCERPT_LENGTH = 200;
  const field = document.getElementById("mkdocs-search-query");
  const results = document.getElementById("mkdocs-search-results");

  function element(tag, properties, ...children) {
    const made = Object.assign(document.createElement(tag), properties);
    made.append(...children);
    return made;
  }

  /** The index has a space on each side of inline code, so spaces cannot count. */
  const withoutSpaces = (text) => text.replace(/\s+/g, "");

  /** Return 0 unless the section has every word. The words in a row count most, and then those in the title. */
  function score(section, words) {
    const title = section.title.toLowerCase();
    const text = `${title} ${section.text.toLowerCase()}`;
    if (!words.every((word) => text.includes(word))) return 0;

    const phrases = withoutSpaces(text).split(words.join("")).length - 1;
    const inTitle = words.filter((word) => title.includes(word)).length;
    return 1 + (phrases > 0 ? 10 : 0) + Math.min(phrases, 4) + 5 * inTitle;
  }

  function excerpt(text, words) {
    const lower = text.toLowerCase();
    const phraseAt = lower.indexOf(words.join(" "));
    const foundAt = phraseAt >= 0 ? phraseAt : lower.indexOf(words[0]);
    const start = Math.max(0, foundAt - EXCERPT_LENGTH / 4);
    return (start > 0 ? "…" : "") + text.slice(start, start + EXCERPT_LENGTH);
  }

  function search(sections) {
    const words = field.value.toLowerCase().split(/\s+/).filter(Boolean);
    const scored = words.length > 0 ? sections.map((section) => ({ ...section, score: score(section, words) })) : [];
    const found = scored.filter((section) => section.score > 0).sort((a, b) => b.score - a.score);

    const article = ({ location, page, title, text }) => {
      const link = element("a", { href: location }, page === title ? title : `${page}: ${title}`);
      return element("article", {}, element("h3", {}, link), element("p", {}, excerpt(text, words)));
    };
    results.replaceChildren(...found.slice(0, RESULTS_MAX).map(article));
    if (found.length === 0) results.textContent = words.length > 0 ? "No results found" : "Enter a word to search for.";
  }

  async function loadSections() {
    const { docs } = await (await fetch("search/search_index.json")).json();
    // The index has each page twice: whole, and as its sections.
    const pages = new Map(docs.map(({ location, title }) => [location, title]));
    const sections = docs.filter(({ location }) => location.includes("#"));
    return sections.map((section) => ({ ...section, page: pages.get(section.location.split("#")[0]) }));
  }

  if (field && results) {
    field.value = new URLSearchParams(location.search).get("q") ?? "";
    loadSections().then(
      (sections) => {
        field.addEventListener("input", () => search(sections));
        search(sections);
      },
      () => (results.textContent = "Cannot load the search index. Reload this page."),
    );
  }
}
