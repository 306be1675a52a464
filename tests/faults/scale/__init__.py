"""The runbooks with gigabytes of data. See README.md."""
