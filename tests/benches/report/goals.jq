# Prints a line for each measured figure that has a goal. The value counts before rounding.
include "results";
include "rows";

def verdict($what; $goal; $unit):
  values
  | (if . <= ($goal.most // .) and . >= ($goal.least // .) then "met   " else "MISSED" end)
    + "  \($what): \(quantity($unit)); goal \(if $goal.most then "≤" else "≥" end) \($goal.most // $goal.least | number)";

def compared_verdict($row):
  $row as {$what, $goal, $measure, $unit}
  | if $goal.peer then share_of($goal.peer; $measure) | verdict($what; {most: $goal.share}; "× \($goal.peer)")
    else figure("rswarm"; $measure) | verdict($what; $goal; $unit)
    end;

def goals:
  (rollouts
    | compared_verdict(rollout_row),
      (total("rswarm"; "\(rollout_row.measure)_failed") | verdict("failed requests of that update, in all rounds"; {most: 0}; ""))),
  compared_verdict(compared_rows[]),
  (pod_rows[] as $row | share_of_kubernetes($row.measure) | verdict($row.what; {most: $row.share}; "× kubernetes")),
  ((daily_rows[], sections[].rows[], route_rows[] | select(.goal)) as $row
    | title($row) as $what | figure($row.part; $row.field) | verdict($what; $row.goal; $row.unit)),
  (proxy_rows[] as $row | ($row.goals | to_entries[]) as {key: $peer, value: $goal}
    | figure("ingress"; "\($row.field)_over_\($peer)") | verdict($row.what; $goal; "× \($peer)"));
