"""Draws bars, figures over time, and misses against memory, as SVG."""
import math

COLOURS = ("#2e7d32", "#1565c0", "#c62828", "#6a1b9a", "#ef6c00")
WIDTH, HEIGHT = 250, 140  # The size of one panel.
LEFT, TOP, STEP = 50, 50, 305
ROW = TOP + HEIGHT + 40
PAGE_WIDTH, MARGIN = 440, 12  # A picture of this width is still legible on a phone.


def text(x, y, content, anchor="start", colour="#333"):
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{colour}">{content}</text>'


def round_step(span):
    """Returns a round number that divides `span` into at most five parts."""
    unit = 10 ** math.floor(math.log10(span / 5))
    return next(unit * factor for factor in (1, 2, 5, 10) if unit * factor * 5 >= span)


def picture(title, names, width, height, elements, left=LEFT):
    spacing = max([60, *(8 * len(name) for name in names)])
    out = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" '
           'font-family="sans-serif" font-size="12">', '<rect width="100%" height="100%" fill="white"/>',
           f'<g font-weight="bold">{text(left, 18, title)}']
    out += [text(width - spacing * (len(names) - i), 18, name, colour=colour)
            for i, (name, colour) in enumerate(zip(names, COLOURS))]
    return "\n".join([*out, "</g>", *elements, "</svg>", ""])


def bars(title, names, groups, digits=1, full=0):
    """Returns a picture. `groups` maps labels to one value for each name. The axis reaches at least `full`."""
    full = max([full, *(value for values in groups.values() for value in values)])
    out, y = [], 40
    for label, values in groups.items():
        out.append(text(MARGIN, y + 14, label))
        y += 20
        for colour, name, value in zip(COLOURS, names, values):
            length = (PAGE_WIDTH - 2 * MARGIN - 90) * value / full
            out += [f'<rect x="{MARGIN}" y="{y}" width="{length:.1f}" height="13" fill="{colour}"/>',
                    text(MARGIN + length + 5, y + 11, f"{value:.{digits}f} {name}", colour=colour)]
            y += 15
        y += 4
    return picture(title, (), PAGE_WIDTH, y + MARGIN, out, MARGIN)


def over_time(title, sides):
    """Returns a picture with a logarithmic axis. `sides` maps names to rounds, which have one value for each second.

    A second without replies has the value 0, and gets no point.
    """
    left, top, width, height = 45, 60, PAGE_WIDTH - 45 - 2 * MARGIN, 170
    everything = [series for rounds in sides.values() for series in rounds]
    powers = [math.log10(value) for series in everything for value in series if value > 0]
    low, high, seconds = math.floor(min(powers)), math.floor(max(powers)) + 1, max(map(len, everything))

    def y_of(power):
        return top + height * (high - power) / (high - low)

    out = [text(left + width, top + height + 30, "seconds", "end")]
    for power in range(low, high + 1):
        out += [f'<path d="M{left} {y_of(power):.0f}h{width}" stroke="#ddd"/>',
                text(left - 5, y_of(power) + 4, f"{10 ** power:g}", "end")]
    for second in range(0, seconds + 1, max(1, int(round_step(seconds)))):
        out.append(text(left + width * second / seconds, top + height + 15, second, "middle"))
    for i, (colour, (name, rounds)) in enumerate(zip(COLOURS, sides.items())):
        out.append(text(left + 60 * i, top - 14, name, colour=colour))
        for series in rounds:
            points = " ".join(f"{left + width * second / seconds:.1f},{y_of(math.log10(value)):.0f}"
                              for second, value in enumerate(series, 1) if value > 0)
            out.append(f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="1.5"/>')
    return picture(title, (), PAGE_WIDTH, top + height + 40, out, MARGIN)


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
    return picture("Misses, percent", next(iter(traces.values())), STEP * max(len(traces), 2) + 15, 2 * ROW, elements)
