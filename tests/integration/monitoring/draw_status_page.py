#!/usr/bin/python3
"""`make docs-pictures`: takes docs/status-page.png, the page of the leader before the flood of `make demo`."""
import pathlib
import re
import tempfile
import time

from testing import paths
from testing.browser import chromium, resize
from testing.demo import Demo


def main():
    with (tempfile.TemporaryDirectory() as folder, chromium() as driver,
          Demo(pathlib.Path(folder), "--seconds=120", ports=[7001, 7002, 7003]) as demo):
        demo.await_text("2. An application runs")
        driver.get(re.search(r"http://\S+", demo.said())[0])
        resize(driver, 2000)
        time.sleep(50)  # The charts fill, and the percentiles no longer include the start.
        resize(driver, driver.execute_script("return Math.ceil(document.body.getBoundingClientRect().bottom)"))
        driver.save_screenshot(str(paths.ROOT / "docs" / "status-page.png"))
    print("docs/status-page.png")


if __name__ == "__main__":
    main()
