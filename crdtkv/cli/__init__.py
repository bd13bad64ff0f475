"""The command line: `crdtkv …`. The only package that imports typer and rich.

`app` lists the commands, which live in `data` (keys and values), `cluster` (running and changing a cluster), `observe`
(status and diagnostics) and `demo`.

Invariant: an error is one line that names a remedy, with an exit code; a key is printed as text, never as markup. No
package imports it.
"""
