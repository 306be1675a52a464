# The documentation site: `make docs-site`. hooks.py takes the navigation from the tables of docs/README.md.
site_name: Kiwi
site_description: A replicated server for the Redis protocol
docs_dir: ../../docs
site_dir: ../../build/site
# With plain file names, the site works under any path, and its links are those of the Markdown files.
use_directory_urls: false
strict: true
hooks: [hooks.py]
extra_css: [site.css]
extra_javascript: [site.js]

# The pages make no request to another host. Web fonts would, and so would `repo_url`, which fetches the number of stars.
theme:
  name: material
  font: false
  features: [navigation.tabs, navigation.footer, navigation.top, search.highlight, content.code.copy]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: teal, accent: teal}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: teal, accent: teal}

plugins: [search]

markdown_extensions:
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true}
