"""`python -m docs.generate` brings the generated parts of the pages up to date."""

from docs.generate.pages import GENERATORS, REFERENCE, current_text

for name in GENERATORS:
    (REFERENCE / name).write_text(current_text(name), encoding="utf-8")
