# Compares two programs. The input is a list of pairs, each with the figures of the base and those of the new program.
include "results";

# A median alone would hide the lost requests of one round.
def with_range(format): if length > 0 then "\(median | format) (\(min | format) to \(max | format))" else "–" end;

def pairs:
  "| figure | base | new | new ÷ base | pairs |",
  "|---|---|---|---|---|",
  ((map(.[]) | add // {} | keys_unsorted[]) as $name
    | map(map(.[$name] // [] | median) | select(all))
    | [
        $name,
        (map(.[0]), map(.[1]) | with_range(number)),
        (map(select(.[0] != 0) | .[1] / .[0]) | with_range(. * 100 | round / 100)),
        "\(length)"
      ]
    | "| \(join(" | ")) |");
