# Draws the headline figures as SVG: a group of bars for each figure, with a linear scale of its own.
include "results";
include "rows";

# Sizes in pixels. The groups stand in two columns.
def size: {margin: 20, top: 44, column: 420, group: 96, names: 98, longest: 230, line: 20, bar: 14};

# The chart has a background of its own, because the colours of a page need not follow the setting of the browser.
def style: "<style>
text { font: 13px system-ui, -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif; fill: #59636e }
.strong { font-weight: 600; fill: #1f2328 } .card { fill: #fff; stroke: #d1d9e0 } .own { fill: #0969da } .peer { fill: #a5aeb8 }
@media (prefers-color-scheme: dark) {
  text { fill: #9ea7b3 }
  .strong { fill: #f0f6fc } .card { fill: #0d1117; stroke: #3d444d } .own { fill: #4493f8 } .peer { fill: #59636e }
}
</style>";

def text($x; $y; $is_strong): "<text x=\"\($x)\" y=\"\($y)\"\(if $is_strong then " class=\"strong\"" else "" end)>\(@html)</text>";

def bars($row; $systems; $x; $y):
  [figure($systems[].id; $row.measure)] as $values
  | ($row.headline | text($x; $y + size.line; true)),
    (range($systems | length) as $at
      | ($y + size.line * ($at + 2)) as $base
      | ([failed_requests($systems[$at].id; $row.measure) | values | "; \(.) requests failed"] | add) as $failed
      | ($at == 0) as $is_own
      | ($values[$at] | if . then [. / ($values | max) * size.longest | round, 2] | max else null end) as $width
      | ($systems[$at].name | text($x; $base; false)),
        ($width // empty | "<rect x=\"\($x + size.names)\" y=\"\($base - size.bar + 2)\" width=\"\(.)\" height=\"\(size.bar)\""
          + " class=\"\(if $is_own then "own" else "peer" end)\"/>"),
        ($values[$at] | quantity($row.unit) + $failed | text($x + size.names + ($width // -6) + 6; $base; $is_own and $width != null)));

def draw($rows; $systems; $caption):
  (size.margin + 2 * size.column) as $width
  | (size.top + ($rows | length / 2 | ceil) * size.group + size.line + size.margin) as $height
  | "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"\($width)\" height=\"\($height)\""
    + " viewBox=\"0 0 \($width) \($height)\" role=\"img\">",
    "<title>rswarm compared with Nomad and Docker</title>",
    style,
    "<rect x=\"0.5\" y=\"0.5\" width=\"\($width - 1)\" height=\"\($height - 1)\" rx=\"6\" class=\"card\"/>",
    ($caption | text(size.margin; size.margin + 10; false)),
    (range($rows | length) as $at
      | bars($rows[$at]; $systems; size.margin + $at % 2 * size.column; size.top + ($at / 2 | floor) * size.group)),
    ([(machine // empty) + ".", docker_note] | join(" ") | text(size.margin; $height - size.margin; false)),
    "</svg>";

def chart:
  draw([compared_rows[] | select(.headline)]; systems(compared_rows);
    "Three managers on one machine. Shorter is better; each group has its own scale.");

def rollout_chart:
  rollouts
  | draw([rollout_row]; systems([rollout_row]); "Five hosts on one machine, default settings, until the command returns. Shorter is better.");
