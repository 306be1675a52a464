"""Gives the options and fixtures of tests/testing to the tests of every folder."""
import pytest

pytest.register_assert_rewrite("testing")
pytest_plugins = ["testing.plugin"]
