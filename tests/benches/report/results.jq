# Reads and formats the results of headline.sh. The input of a report is a list with the results of each part.

def part($name): map(select(.part == $name))[0];
def rounds($part; $field): part($part).figures[$field] // [];

# Null for an empty list.
def median: sort | if length == 0 then null else (.[(length - 1) / 2 | floor] + .[length / 2 | floor]) / 2 end;
def figure($part; $field): rounds($part; $field) | median;

def with_commas: tostring | if length > 3 then (.[:-3] | with_commas) + "," + .[-3:] else . end;

# Two significant digits below 100, and three from there on.
def number:
  if . < 0 then "−" + (- . | number)
  elif . == 0 then "0"
  elif . >= 99.5 then pow(10; log10 | floor - 2 | [., 0] | max) as $step | . / $step | round * $step | with_commas
  elif . >= 9.95 then round | tostring
  else (1 - (. / 0.995 | log10 | floor)) as $places
    | (. * pow(10; $places) | round | tostring) as $digits
    | (("0" * ($places + 1 - ($digits | length)) // "") + $digits)
    | .[:-$places] + "." + .[-$places:]
  end;

def with_unit($unit): if $unit == "" or $unit == "/s" then . + $unit else "\(.) \($unit)" end;
def quantity($unit): if . == null then "not measured" else number | with_unit($unit) end;

# The systems with the names of their columns. The peer that is the better one in more rows comes first.
def systems($rows):
  . as $results
  | def wins($own; $other): [$rows[].measure as $measure | $results | [figure($own, $other; $measure)]
      | select(.[0] != null and (.[1] == null or .[0] < .[1]))] | length;
    def named($id; $name): {$id, name: ([$name, (part($id).version // empty | capture("^(?<v>[0-9]+\\.[0-9]+)").v)] | join(" "))};
    [named("nomad"; "Nomad"), named("docker"; "Docker")] as $peers
  | [{id: "rswarm", name: "rswarm"}] + if wins("docker"; "nomad") > wins("nomad"; "docker") then $peers | reverse else $peers end;

# A sentence for an old Docker, or nothing. Debian 12 has Docker 20.10.
def docker_note:
  part("docker").version // empty | split(".") | select(.[0] | tonumber < 29)
  | "Docker 29 may be faster than Docker \(.[0]).\(.[1]).";

# The machine of all parts. Figures of several machines must not stand in one table.
def machine:
  map(.machine) | unique
  | if length > 1 then error("the parts ran on different machines (\(join("; "))): repeat them on one") else .[0] end;

def share: if . > 0 and . < 0.1 then "1/\(1 / . | number)" else "\(number) ×" end;

# rswarm's figure as a share of that of a peer, or of the best peer. Null if one of them is missing.
def share_of($peer; $measure):
  figure("rswarm"; $measure) as $own
  | [figure(if $peer == "best" then "nomad", "docker" else $peer end; $measure) | values] | min
  | if $own and . and . > 0 then $own / . else null end;

# The results of five_hosts.sh, each under the name of its system.
def rollouts: map(select(.part | startswith("rollout-")) | .part |= ltrimstr("rollout-"));

# A count of all rounds together, because a median would hide the failed requests of one. Null if it is not measured.
def total($part; $field): rounds($part; $field) | add;

def failed_requests($part; $measure):
  [total($part; "\($measure)_failed", "\($measure)_requests")] | if all then map(with_commas) | join(" of ") else null end;

def share_of_kubernetes($measure): [figure("pods", "kubernetes"; $measure)] | if all then .[0] / .[1] else null end;

# The name of a row, in which {FIELD} stands for another figure of its part.
def title($row):
  . as $results
  | $row.what | gsub("\\{(?<field>\\w+)\\}";
      .field as $field | $results | figure($row.part; $field) | if . then with_commas else "many" end);
