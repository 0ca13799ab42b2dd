package system.authz

default allow := false

allow if input.path == ["health"]

allow if input.identity == opa.runtime().env.WRITER_TOKEN

allow if {
	input.identity == opa.runtime().env.READER_TOKEN
	input.method in {"GET", "POST"}
	array.slice(input.path, 0, 3) == ["v1", "data", "shop"]
}
