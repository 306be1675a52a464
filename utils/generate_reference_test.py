"""Compares docs/reference with the tables of the server."""
import generate_reference


def test_the_reference_is_current(node, reference):
    for path, text in generate_reference.pages(node, reference).items():
        assert path.read_text() == text, f"{path.name} is stale; run `make docs`"
