# Turns an OPA's data and policies into requests for `decree export --from-requests`. See docs/how-to/adopt.md.
#
# It leaves out the documents that rules compute, which would conflict with those rules. It sends the policies three
# times, because OPA refuses a policy until it has the functions that the policy calls.

# The path of each rule, up to its first variable.
def rules: .ast | (.package.path[1:] | map(.value)) as $package | .rules[]?.head.ref
  | $package + [.[0].value, (label $stop | .[1:][] | if .type == "string" then .value else break $stop end)];

input.result as $data | input.result as $policies
| ($data | delpaths([$policies[] | rules]) | to_entries[]
    | {method: "PUT", path: "/v1/data/\(.key | @uri)", body: .value}),
  (range(3) | $policies[]
    | {method: "PUT", path: "/v1/policies/\(.id | split("/") | map(@uri) | join("/"))", text: .raw})
