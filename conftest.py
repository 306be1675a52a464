"""Gives the options and fixtures of tests/testing to the tests of every folder."""
import pytest

pytest.register_assert_rewrite("testing", "faults.power", "search_model")
# pytest 7.2 would read a conftest.py in a subfolder too late for its options.
pytest_plugins = ["testing.plugin", "faults.power.plugin", "chaos_options", "tcl_plugin"]
