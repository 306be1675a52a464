"""Power cuts below an unmodified server. See README.md."""
