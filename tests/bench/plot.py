"""Draws throughput and latency over time, and misses against memory, as SVG."""
import math

COLOURS = ("#2e7d32", "#1565c0", "#c62828", "#6a1b9a", "#ef6c00")
WIDTH, HEIGHT = 250, 140  # The size of one panel.
LEFT, TOP, STEP = 50, 50, 305
ROW = TOP + HEIGHT + 40
PANELS = (("rate", "thousand a second"), ("p99_ms", "p99, ms"), ("max_ms", "longest wait, ms"))


def text(x, y, content, anchor="start", colour="#333"):
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{colour}">{content}</text>'


def round_step(span):
    """Returns a round number that divides `span` into at most five parts."""
    unit = 10 ** math.floor(math.log10(span / 5))
    return next(unit * factor for factor in (1, 2, 5, 10) if unit * factor * 5 >= span)


def axis(key, values):
    """Returns the ticks as (value, label), and a function that maps a value to a height between 0 and 1."""
    if key == "rate":
        step = round_step(max(values))
        count = math.ceil(max(values) / step)
        return [(i * step, f"{i * step / 1000:g}") for i in range(count + 1)], lambda value: value / (count * step)
    low, high = math.floor(math.log10(min(values))), math.floor(math.log10(max(values))) + 1
    return ([(10 ** power, f"{10 ** power:g}") for power in range(low, high + 1)],
            lambda value: (math.log10(value) - low) / (high - low))


def panel(left, key, label, sides):
    values = [second[key] for rounds in sides.values() for series in rounds for second in series if second[key] > 0]
    ticks, height = axis(key, values or [1])
    seconds = max(len(series) for rounds in sides.values() for series in rounds)
    out = [text(left, TOP - 10, label), text(left + WIDTH, TOP + HEIGHT + 30, "seconds", "end")]
    for value, name in ticks:
        y = TOP + HEIGHT * (1 - height(value))
        out += [f'<path d="M{left} {y:.0f}h{WIDTH}" stroke="#ddd"/>', text(left - 5, y + 4, name, "end")]
    for second in range(0, seconds + 1, max(1, int(round_step(seconds)))):
        out.append(text(left + WIDTH * second / seconds, TOP + HEIGHT + 15, second, "middle"))
    for colour, rounds in zip(COLOURS, sides.values()):
        for series in rounds:
            # A second without replies has a rate of zero and no latency.
            points = " ".join(f"{left + WIDTH * i / seconds:.1f},{TOP + HEIGHT * (1 - height(second[key])):.0f}"
                              for i, second in enumerate(series, 1) if key == "rate" or second[key] > 0)
            out.append(f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="1.2"/>')
    return out


def picture(title, names, columns, rows, elements):
    width = STEP * columns + 15
    spacing = max(60, 8 * max(map(len, names)))
    out = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{rows * ROW}" '
           'font-family="sans-serif" font-size="12">', '<rect width="100%" height="100%" fill="white"/>',
           f'<g font-weight="bold">{text(LEFT, 18, title)}']
    out += [text(width - spacing * (len(names) - i), 18, name, colour=colour)
            for i, (name, colour) in enumerate(zip(names, COLOURS))]
    return "\n".join([*out, "</g>", *elements, "</svg>", ""])


def svg(title, sides):
    """Returns a picture with one line for each round. `sides` maps names to rounds, which are lists of seconds."""
    elements = [part for i, (key, label) in enumerate(PANELS) for part in panel(LEFT + STEP * i, key, label, sides)]
    return picture(title, sides, len(PANELS), 1, elements)


def misses_panel(left, top, title, label, curves):
    """`curves` holds a list of (megabytes, percent) for each side."""
    spans = [max(values) for values in zip(*(point for curve in curves for point in curve))]
    x_ticks, y_ticks = ([i * round_step(span) for i in range(math.ceil(span / round_step(span)) + 1)] for span in spans)

    def place(x, y):
        return left + WIDTH * x / x_ticks[-1], top + HEIGHT * (1 - y / y_ticks[-1])

    out = [text(left, top - 10, title), text(left + WIDTH, top + HEIGHT + 30, label, "end")]
    for value in y_ticks:
        y = place(0, value)[1]
        out += [f'<path d="M{left} {y:.0f}h{WIDTH}" stroke="#ddd"/>', text(left - 5, y + 4, f"{value:g}", "end")]
    out += [text(place(value, 0)[0], top + HEIGHT + 15, f"{value:g}", "middle") for value in x_ticks]
    for colour, curve in zip(COLOURS, curves):
        points = " ".join("{:.1f},{:.1f}".format(*place(*point)) for point in curve)
        out.append(f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="1.2"/>')
    return out


def misses_svg(traces):
    """Returns a picture. `traces` maps names to sides, and those to lists of (data MB, private MB, percent)."""
    elements = []
    for row, label in enumerate(("MB of data", "private MB")):
        for column, (name, sides) in enumerate(traces.items()):
            curves = [[(point[row], point[2]) for point in points] for points in sides.values()]
            elements += misses_panel(LEFT + STEP * column, TOP + ROW * row, name, label, curves)
    return picture("Misses, percent", next(iter(traces.values())), max(len(traces), 2), 2, elements)
