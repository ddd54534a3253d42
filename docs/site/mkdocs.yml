# `make site` copies the pages to docs_dir and builds them.
site_name: hustings
site_description: A task cluster for Python that elects its own leader
docs_dir: ../../target/site/source
site_dir: ../../target/site/html
hooks: [navigation.py]
not_in_nav: /examples/
extra_css: [docs/site/wide.css]
use_directory_urls: false
theme:
  name: material
  font: false
  features: [content.code.copy, search.highlight]
plugins: [search]
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
