openapi: 3.0.3
info:
  title: Decree local API
  version: v1
  description: |
    The sidecar serves this API inside its pod, at `http://localhost:7070` and on the Unix socket
    `/run/decree/decree.sock`. Integer times are milliseconds since the Unix epoch. Later releases may add fields and enum
    values.

    You can generate a client from [`openapi.yaml`](openapi.yaml), for example with
    `openapi-python-client generate --path openapi.yaml`.
  license: {name: Apache-2.0}
externalDocs: {url: local-api.md}
servers:
- url: http://localhost:7070
security:
- {}
- token: []
tags:
- {name: commands}
- name: inspection
  description: |
    `decree explain`, `decree log`, `decree resync` and `decree ui` read these routes, within
    [limits](limits.md#inspection).

    Any request header may be a stored credential, so only well-known ones such as `User-Agent` show their values. Query
    parameters, attributes and response headers are hidden if they are named like credentials, as are `Set-Cookie` and
    `Mcp-Session-Id`. Bodies are shown.
- {name: subscriptions, description: Served by the active agents of the subscription's source class.}
- {name: backup}
- name: counters
  description: |
    These routes read and update [counters and sets](../how-to/counters-and-sets.md). They need `spec.conflictFree`.
    While Redis is unavailable, an update gets 202 and is only on the sidecar's disk, and a read has `"stale": true`.
    Only the error `not-stored-in-time` leaves an update in doubt. A counter and a set may have the same name.
- {name: upstreams}
- {name: agent}

paths:
  /v1/commands:
    post:
      operationId: proposeCommand
      tags: [commands]
      summary: Propose a command
      description: |
        The request is a CloudEvent 1.0 in binary mode: its attributes are optional `ce-` headers, and its body is the
        payload. Further `ce-` attributes, `Content-Type`, `traceparent` and `tracestate` are passed to the
        application too. The prefix `ce-decree` and the name `ce-enrichedbydecree` are reserved. The ID and the timeout work
        [as in the proxy](http-api.md#request-headers), and so do the [response headers](http-api.md#response-headers).

        ```sh
        curl http://localhost:7070/v1/commands -H 'ce-id: 4711' --json '{"item": 7}'
        ```

        With `Prefer: respond-async`, the sidecar responds with 202 as soon as the command is committed. Fetch the outcome
        later with `GET /v1/commands/4711`. The application may respond with 202 too. A generated client parses every 202 as
        a JSON object, so give that response such a body, or call the client's method for raw responses.

        If such a request was repeated, its 202 can have the position of the repetition, because the sidecar has not yet seen
        the original. The command is still applied once. The lookup has its true position.

        A class with `replicate` takes its writes on port 7072. Here, its commands are void, and get 422.
      parameters:
      - name: ce-id
        in: header
        description: The command's ID, which makes a retry safe. Without one, the sidecar generates an ID.
        schema: {type: string}
      - {name: Idempotency-Key, in: header, description: Another name for `ce-id`., schema: {type: string}}
      - name: ce-source
        in: header
        description: "The scope of the ID. Default: `/decree/NAMESPACE/ENGINE`."
        schema: {type: string}
      - {name: ce-type, in: header, description: The prefix `dev.decree.` is reserved., schema: {type: string}}
      - {name: ce-specversion, in: header, schema: {type: string, enum: ["1.0"]}}
      - name: Prefer
        in: header
        description: >-
          `wait=SECONDS` sets the timeout, which is 30 by default and at most 300. `respond-async` waits only until the
          command is committed.
        schema: {type: string}
      x-codegen-request-body-name: body
      requestBody:
        description: The payload, with any content type.
        content:
          application/json: {schema: {type: object, additionalProperties: true}}
          application/octet-stream: {schema: {$ref: "#/components/schemas/Bytes"}}
      responses:
        "200":
          description: The application's own response, once it has applied the command. It can have any status and type.
          headers:
            decree-id: {$ref: "#/components/headers/Id"}
            decree-position: {$ref: "#/components/headers/Position"}
            decree-duplicate:
              description: The command was already in the log, and this is the original's response.
              schema: {type: boolean}
          content:
            application/octet-stream: {schema: {$ref: "#/components/schemas/Bytes"}}
            "*/*": {schema: {$ref: "#/components/schemas/Bytes"}}
        "202":
          description: With `respond-async`, the command is committed. Otherwise, this is the application's own 202.
          headers:
            decree-id: {$ref: "#/components/headers/Id"}
            decree-position: {$ref: "#/components/headers/Position"}
          content:
            application/json: {schema: {$ref: "#/components/schemas/Committed"}}
            "*/*": {schema: {$ref: "#/components/schemas/Bytes"}}
        default: {$ref: "#/components/responses/Passed"}

  /v1/commands/{id}:
    get:
      operationId: getCommand
      tags: [commands]
      summary: Look up a command's state and outcome
      description: |
        The outcome is present while it is [retained](limits.md#deduplication):

        ```json
        {"id": "4711", "state": "applied", "position": 42, "outcome": {"status": 200, "headers": [], "data": "ok"}}
        ```
      parameters:
      - name: id
        in: path
        required: true
        description: For a subscription's event, use its position and an empty `source`.
        schema: {type: string}
      - {name: source, in: query, description: "The command's `ce-source`, if it had one.", schema: {type: string}}
      responses:
        "200":
          description: What this agent knows about the command.
          content:
            application/json: {schema: {$ref: "#/components/schemas/Command"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/cancel:
    post:
      operationId: cancelCommand
      tags: [commands]
      summary: Cancel an unfinished command in this class
      description: |
        Its [calls to models end](../how-to/stop.md#which-calls-are-cut), and its later calls are refused. The response is 404 if no unfinished
        command has this ID. It is 409 if the command has finished, the class records no calls, or the log is below protocol level 23.
      parameters:
      - {name: id, in: query, required: true, description: "The command's ID.", schema: {type: string}}
      - {name: source, in: query, description: "The command's `ce-source`, if it had one.", schema: {type: string}}
      responses:
        "202":
          description: The cancellation is in the log.
          content:
            application/json:
              schema:
                type: object
                required: [position]
                properties:
                  position: {$ref: "#/components/schemas/Position"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/decisions:
    get:
      operationId: streamDecisions
      tags: [commands]
      summary: Stream every entry from a position on, and then follow the log
      description: |
        ```sh
        curl -N 'http://localhost:7070/v1/decisions?from=earliest' -H 'Accept: application/x-ndjson'
        ```

        Without that header, the format is server-sent events. Besides the clients' commands, the stream has
        [triggers](delivery.md#triggers), [totals records](delivery.md#totals-records), the subscriptions' records and
        control entries.

        Control entries have types that begin with `dev.decree.control.`. Consumers should ignore unknown ones.
        `settings` has the engine's identity and shared settings, and `snapshot` is a step in [taking
        one](../../sidecar/src/protocol/rounds.rs). `barrier` is a read barrier or a
        [note](../../sidecar/src/protocol/note.rs), of which a busy class adds about one a second.

        In Kafka, each control entry is a CloudEvent in binary mode. On a log topic, its source is `/decree/control` and
        its ID is random. On a decisions topic, they are `/decree/log/INCARNATION` and the position. Records from 0.1.0
        have neither.
      parameters:
      - name: from
        in: query
        description: A position, `earliest` or `now`. Only a position reaches the entries that `snapshots.retain` keeps in S3.
        schema: {type: string, default: now}
      - name: Last-Event-ID
        in: header
        description: Resumes after this position, and overrides `from`.
        schema: {$ref: "#/components/schemas/Position"}
      responses:
        "200":
          description: >-
            Server-sent events, unless `Accept` selects NDJSON. An event's data is one `Entry`, and its ID is the
            position. An idle event stream gets a comment every 15 seconds. After a permanent error, an event stream
            ends with an `error` event, and an NDJSON stream just ends.
          content:
            text/event-stream: {schema: {type: string}}
            application/x-ndjson: {schema: {$ref: "#/components/schemas/Entry"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/barrier:
    post:
      operationId: waitForBarrier
      tags: [commands]
      summary: Wait until this agent has applied everything that was committed before the request
      description: |
        Call it before a read to make that read linearizable. With [keys](../how-to/concurrency.md), that holds only for a
        read of one key. A read across keys sees everything before the barrier, but may see later commands out of order.
      parameters:
      - $ref: "#/components/parameters/BarrierTimeout"
      responses:
        "204":
          description: This agent has applied those commands.
          headers:
            decree-position: {$ref: "#/components/headers/Position"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/inspect/commands:
    get:
      operationId: listCommands
      tags: [inspection]
      summary: List commands, newest first
      parameters:
      - {name: since, in: query, schema: {$ref: "#/components/schemas/Time"}}
      - {name: until, in: query, schema: {$ref: "#/components/schemas/Time"}}
      - {name: from, in: query, description: The first position., schema: {$ref: "#/components/schemas/Position"}}
      - {name: before, in: query, description: Only lower positions., schema: {$ref: "#/components/schemas/Position"}}
      - name: path
        in: query
        description: A prefix of the request's path or URL, a method, or both as in `POST /pay`.
        schema: {type: string}
      - {name: type, in: query, schema: {type: string}}
      - {name: id, in: query, schema: {type: string}}
      - name: status
        in: query
        description: A status such as `402` or `4xx`, or `ordered`, `aborted`, `duplicate`, `void` or `skipped`.
        schema: {type: string}
      - {name: limit, in: query, schema: {type: integer, default: 50, maximum: 1000}}
      - {name: oldestFirst, in: query, schema: {type: boolean, default: false}}
      responses:
        "200":
          description: One page.
          content:
            application/json: {schema: {$ref: "#/components/schemas/Page"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/inspect/story:
    get:
      operationId: explainCommand
      tags: [inspection]
      summary: Explain the command with this position or ID
      parameters:
      - {name: position, in: query, schema: {$ref: "#/components/schemas/Position"}}
      - {name: id, in: query, schema: {type: string}}
      - {name: source, in: query, description: The scope of the ID., schema: {type: string}}
      responses:
        "200":
          description: The command's request and effects. A command that is not found gets 404.
          content:
            application/json: {schema: {$ref: "#/components/schemas/Story"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/inspect/responses/{position}:
    get:
      operationId: getResponse
      tags: [inspection]
      summary: Get the response of this agent's application to a command
      parameters:
      - {name: position, in: path, required: true, schema: {$ref: "#/components/schemas/Position"}}
      responses:
        "200":
          description: The response, or `null` if this agent keeps none.
          content:
            application/json: {schema: {$ref: "#/components/schemas/StoredResponse"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/inspect/history:
    get:
      operationId: getHistory
      tags: [inspection]
      summary: List the fingerprints of this agent's last responses
      responses:
        "200":
          description: One item for each command.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/AnsweredCommand"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/subscriptions/{name}:
    parameters:
    - $ref: "#/components/parameters/Name"
    get:
      operationId: listEvents
      tags: [subscriptions]
      summary: List the first waiting events and the refused ones
      responses:
        "200":
          description: Only the agent that is the `sender` in its status knows the endpoint's response to a waiting event.
          content:
            application/json: {schema: {$ref: "#/components/schemas/EventList"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/subscriptions/{name}/{action}:
    parameters:
    - $ref: "#/components/parameters/Name"
    post:
      operationId: controlSubscription
      tags: [subscriptions]
      summary: Skip the next event, resend refused ones, or resume after a stop or before a retry is due
      parameters:
      - {name: action, in: path, required: true, schema: {type: string, enum: [skip, resend, resume]}}
      - name: events
        in: query
        description: For `skip`, the next event's number. For `resend`, numbers such as `3,8`, or `all`.
        schema: {type: string}
      responses:
        "202":
          description: The request is in the log. One that would have no effect gets 409.
          content:
            application/json: {schema: {$ref: "#/components/schemas/AffectedEvents"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/snapshots:
    post:
      operationId: requestSnapshot
      tags: [backup]
      summary: Ask for a snapshot of this agent's class
      description: >-
        It includes everything that was committed before the request. A restart of the sidecar cancels the request. The
        response is 404 without `spec.snapshots`, and 503 if this agent cannot provide a snapshot now.
      parameters:
      - $ref: "#/components/parameters/BarrierTimeout"
      responses:
        "202":
          description: The snapshot is stored once `snapshots.newest.position` in the status has reached `position`.
          content:
            application/json: {schema: {$ref: "#/components/schemas/RequestedSnapshot"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/erase:
    post:
      operationId: erase
      tags: [backup]
      summary: Begin to erase what the application has deleted
      description: >-
        It [deletes the history](../how-to/erase.md) of every class up to now, whatever `snapshots.retain` says. The response is 409 without
        `snapshots.eraseAfter`, where that cannot hold, and below protocol level 23.
      responses:
        "202":
          description: It has finished once `snapshots.erasure.position` in every agent's status has reached `position`.
          content:
            application/json:
              schema:
                type: object
                required: [position]
                properties:
                  position: {$ref: "#/components/schemas/Position"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/export:
    post:
      operationId: exportHistory
      tags: [backup]
      summary: Stream an export
      description: It contains the entropy key and any stored credentials. The response is 409 if that history is gone.
      requestBody:
        content:
          application/json: {schema: {$ref: "#/components/schemas/ExportRequest"}}
      responses:
        "200":
          description: An export that fails after it has begun ends in its error, so check the file with `decree inspect`.
          content:
            application/octet-stream: {schema: {$ref: "#/components/schemas/Bytes"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/import:
    put:
      operationId: importHistory
      tags: [backup]
      summary: Import an export, or resume its import
      description: >-
        The response is 400 for an invalid file, 409 if the engine has no `spec.import` or cannot start from this export,
        and 503 until the agent has its log.
      requestBody:
        required: true
        content:
          application/octet-stream: {schema: {$ref: "#/components/schemas/Bytes"}}
      responses:
        "200":
          description: All of the export is in the log.
          content:
            application/json: {schema: {$ref: "#/components/schemas/ExportSummary"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/counters/{name}:
    parameters:
    - $ref: "#/components/parameters/Name"
    get:
      operationId: getCounter
      tags: [counters]
      summary: Read a counter. An unknown one is 0.
      responses:
        "200": {$ref: "#/components/responses/Counter"}
        default: {$ref: "#/components/responses/Problem"}
    post:
      operationId: incrementCounter
      tags: [counters]
      summary: Add to a counter
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/Increment"}}
      responses:
        "200": {$ref: "#/components/responses/Counter"}
        "202": {$ref: "#/components/responses/Counter"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/sets/{name}:
    parameters:
    - $ref: "#/components/parameters/Name"
    get:
      operationId: getSet
      tags: [counters]
      summary: Read a set. An unknown one is empty.
      responses:
        "200":
          description: The set, which is stale while Redis is unavailable.
          content:
            application/json: {schema: {$ref: "#/components/schemas/MemberSet"}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/sets/{name}/{member}:
    parameters:
    - $ref: "#/components/parameters/Name"
    - {name: member, in: path, required: true, description: "The rest of the path, in UTF-8.", schema: {type: string}}
    put:
      operationId: addMember
      tags: [counters]
      summary: Add a member
      responses:
        "202": {$ref: "#/components/responses/Deferred"}
        "204": {description: The update is in Redis.}
        default: {$ref: "#/components/responses/Problem"}
    delete:
      operationId: removeMember
      tags: [counters]
      summary: Remove a member, if it is present
      responses:
        "202": {$ref: "#/components/responses/Deferred"}
        "204": {description: The update is in Redis.}
        default: {$ref: "#/components/responses/Problem"}

  /v1/upstreams/{target}:
    summary: Forward any request to an upstream
    description: |
      The request goes to that [upstream](../how-to/upstreams.md#configure-an-upstream) with its path and query. A `..` segment or an
      incomplete body gets 400. In a [recorded call](../how-to/upstreams.md#record-calls), the header `decree-command` is the
      command's position or `none`, and is not forwarded.
    parameters:
    - name: target
      in: path
      required: true
      description: >-
        The upstream's name, and optionally a path, as in `rates/v1/eur`. Generated clients encode its slashes, so use
        the upstream's own client with this base URL.
      schema: {type: string}
    get: {operationId: getUpstream, tags: [upstreams], responses: {default: {$ref: "#/components/responses/Passed"}}}
    head: {operationId: headUpstream, tags: [upstreams], responses: {default: {$ref: "#/components/responses/Passed"}}}
    post: {operationId: postUpstream, tags: [upstreams], responses: {default: {$ref: "#/components/responses/Passed"}}}
    put: {operationId: putUpstream, tags: [upstreams], responses: {default: {$ref: "#/components/responses/Passed"}}}
    patch: {operationId: patchUpstream, tags: [upstreams], responses: {default: {$ref: "#/components/responses/Passed"}}}
    delete: {operationId: deleteUpstream, tags: [upstreams], responses: {default: {$ref: "#/components/responses/Passed"}}}
    options: {operationId: optionsUpstream, tags: [upstreams], responses: {default: {$ref: "#/components/responses/Passed"}}}
    trace: {operationId: traceUpstream, tags: [upstreams], responses: {default: {$ref: "#/components/responses/Passed"}}}

  /v1/status:
    get:
      operationId: getStatus
      tags: [agent]
      summary: Get this agent's status
      responses:
        "200":
          description: The same as `/status` on port 7071.
          content:
            application/json: {schema: {$ref: "#/components/schemas/Status"}}

  /v1/drain:
    post:
      operationId: drain
      tags: [agent]
      summary: Start the sidecar's shutdown
      description: Served only on the Unix socket. The sidecar's `preStop` hook calls it.
      responses:
        "202": {description: The final snapshot is not saved yet. Repeat the request.}
        "204": {description: The sidecar has drained.}
        default: {$ref: "#/components/responses/Problem"}

components:
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: |
        Only status, barrier, counters, sets, upstreams and drain are open.
        `agents[].localApi` also opens `/v1/commands` (`Commands`, the default with `apply`) or `/v1/decisions` (`Decisions`).

        Every other request needs `Authorization: Bearer TOKEN`, which the `decree` command sends for you. The operator generates
        the key `token` in the Secret `decree-ENGINE.api`. To rotate it, delete that Secret and allow a few minutes.

        On an open route, `Host` must be an IP address, `localhost` or a name without a dot. Otherwise the request needs the token too,
        or gets 403 `foreign-host`. That keeps web pages out.

        `spec.restrictLocalApi: false` opens every route. A change needs no restart. The restriction is in effect while the sidecar's status has `localApiRestricted`.

  parameters:
    Name: {name: name, in: path, required: true, schema: {type: string}}
    BarrierTimeout:
      name: Prefer
      in: header
      description: "`wait=SECONDS` shortens the timeout of 30 seconds."
      schema: {type: string}

  headers:
    Id: {description: "The command's ID, percent-encoded.", required: true, schema: {type: string}}
    Position: {required: true, schema: {$ref: "#/components/schemas/Position"}}

  responses:
    Problem:
      description: An error of the sidecar.
      content:
        application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}
    Passed:
      description: The response of the application or the upstream, or a `Problem` of the sidecar.
      content:
        application/octet-stream: {schema: {$ref: "#/components/schemas/Bytes"}}
        application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}
        "*/*": {schema: {$ref: "#/components/schemas/Bytes"}}
    Counter:
      description: The counter, which is stale while Redis is unavailable.
      content:
        application/json: {schema: {$ref: "#/components/schemas/Counter"}}
    Deferred:
      description: Redis is unavailable, so the update is only on the sidecar's disk.

  schemas:
    Bytes: {type: string, format: binary}
    Position: {type: integer, format: int64}
    OptionalPosition: {type: integer, format: int64, nullable: true}
    Count: {type: integer, format: int64}
    OptionalCount: {type: integer, format: int64, nullable: true}
    Time: {type: integer, format: int64, description: Milliseconds since the Unix epoch.}
    OptionalTime: {type: integer, format: int64, nullable: true, description: Milliseconds since the Unix epoch.}
    Headers:
      description: Pairs of a name and a value. A value that may be a credential is replaced with `<hidden:HASH>`.
      type: array
      items: {type: array, items: {type: string}}

    Problem:
      description: |
        The sidecar's own errors, here and in the replication proxy, are RFC 9457 problem details
        (`application/problem+json`). `type` is `urn:decree:problem:` and a name below, and `detail` says what to do.
        They may have the command's `id` and `position`, and a [`reason`](../troubleshooting.md). **After 408, 429, 503,
        504 or `enrichment-failed`, retry a command with the same ID**, and observe `Retry-After`.

        | Status and type | Meaning |
        | --- | --- |
        | 400 `bad-request` | A header, parameter or body is invalid. |
        | 400 `call-not-marked` | With `concurrency`, a recorded call lacks `decree-command`. |
        | 400 `credentials-not-covered` | No setting says what becomes of the write's [credentials](http-api.md#credentials). |
        | 400 `no-rule` | The write [matches no rule](http-api.md#writes-without-a-rule). |
        | 400 `not-enrichable`, 415 `not-json` | The request [cannot be enriched](../how-to/upstreams.md#requests-that-are-refused). |
        | 401 `invalid-token` | The [token](http-api.md#tokens) is missing or invalid. |
        | 401 `restricted` | The local API is [restricted](local-api.md#restricted-access). |
        | 403 `foreign-host` | The local API got a `Host` that a web page could have sent. |
        | 403 `reserved-path` | An unreplicated write targets `snapshot.http.load`. |
        | 403 `subject-not-allowed` | The subject is not in `authorize.jwt.subjects`. |
        | 404 `not-found` | The route, upstream or feature does not exist, or the class has no proxy. |
        | 405 `method-not-allowed` | See the `Allow` header. |
        | 408 `body-late` | The body arrived too slowly. |
        | 409 `call-after-handler` | A recorded call came [after its handler had ended](../how-to/upstreams.md#calls-after-the-response). |
        | 409 `id-reused` | A command with [different content](../guarantees.md#exactly-once-application) has this ID. If this is a retry, do not resend it under another. |
        | 409 `limit-reached` | A [limit on counters and sets](limits.md#counters-and-sets) was reached. |
        | 409 `other-caller` | This command was applied for [another caller](http-api.md#callers). If this is a retry, do not resend it under another ID. |
        | 409 `refused` | The export, the import or the request to a subscription is not possible. |
        | 409 `version-behind` | Use a pod that supports the log's version. Port 7072 responds with 503 instead. |
        | 410 `outcome-gone` | The command was applied, but its response was aborted or not retained. Do not resend it. |
        | 410 `trimmed`, 416 `behind-the-end` | `from` is before the log's start, or past its end. |
        | 413 `too-large`, 414 `target-too-long`, 431 `headers-too-large` | A [size limit](limits.md#request-and-response-sizes) was exceeded. |
        | 415 `not-binary-mode` | The local API takes no structured-mode CloudEvent. |
        | 421 `misdirected` | The header `decree-forwarded` is not for this class. |
        | 422 `void` | The command was committed, but this class does not apply it. |
        | 422 `skipped` | Fix the poison command's cause, then use a new ID. |
        | 429 `over-quota` | The application is [overloaded](../how-to/quotas.md), or a quota or a [concurrency limit](limits.md#concurrency) was reached. This attempt added nothing to the log. |
        | 500 `call-refused` | The hook [refused the command's connection](../how-to/direct-calls.md#other-protocols), and the application gave no response. The command's earlier changes and calls stand. |
        | 501 `upgrade-not-supported`, `transfer-coding-not-supported` | The request is [unsupported](limits.md#unsupported-requests). |
        | 502 `authorization-failed` | The endpoint or the issuer's keys are unavailable. Nothing was ordered. |
        | 502 `application-broke-off`, 504 `application-late` | The application dropped or did not answer a forwarded request. |
        | 502 `call-limit` | A recorded call exceeded a [limit](../how-to/upstreams.md#what-is-recorded). |
        | 502 `call-not-recorded` | The call [matches no recorded one](../how-to/upstreams.md#how-calls-are-matched), or overlaps an equal one with other credentials. |
        | 502 `upstream-failed` | The connection, TLS, the credentials for `sigv4` or a [redirect](../how-to/upstreams.md#redirects) failed, or a [`matchUrl`](../how-to/upstreams.md#add-settings-for-a-service) named another origin. |
        | 502 or 503 `enrichment-failed` | An upstream failed. Nothing was ordered. |
        | 503 `unavailable` | This agent or the log is unavailable, or the engine is `ReadOnly` or `ImportPending`. |
        | 503 `circuit-open` | The upstream's breaker rejected the call. |
        | 504 `not-ordered-in-time` | The command may or may not be committed. |
        | 504 `not-applied-in-time` | It is committed but not applied here yet, or a barrier timed out. |
        | 504 `not-answered-in-time` | It is committed, but the response buffer is full. |
        | 504 `not-stored-in-time` | Check the sidecar's disk. A repeated increment may count twice. |
        | 504 `upstream-timeout` | The upstream exceeded its `timeout`, or the client's. |
      type: object
      required: [type, title, status, detail]
      properties:
        type: {type: string, example: "urn:decree:problem:unavailable"}
        title: {type: string}
        status: {type: integer}
        detail: {type: string, description: What to do.}
        id: {type: string, description: The command's ID.}
        position: {$ref: "#/components/schemas/Position"}
        reason: {type: string, description: "A reason on the [troubleshooting page](../troubleshooting.md)."}

    Committed:
      description: >-
        With `respond-async`, the command's ID as a string and its position as an integer. The application's own 202 can
        have any fields, including these two with other types.
      type: object
      additionalProperties: true
      properties:
        id: {description: "With `respond-async`, the command's ID."}
        position: {description: "With `respond-async`, the command's position."}

    Command:
      type: object
      required: [id, state]
      properties:
        id: {type: string}
        state:
          description: >-
            `unknown`: this agent does not know the command, which may still be in the log. `ordered`: committed, but not
            applied here yet. `applied`: applied here, with an `outcome` while that is retained. `void`: committed, but
            not delivered to this class. `skipped`: skipped as a poison command. Only the agent that proposed the
            command reports `ordered` and `void`.
          type: string
          enum: [unknown, ordered, applied, void, skipped]
        position: {$ref: "#/components/schemas/Position"}
        outcome: {$ref: "#/components/schemas/Outcome"}

    Outcome:
      description: The application's response.
      type: object
      required: [status, headers]
      properties:
        status: {type: integer}
        contenttype: {type: string}
        headers: {$ref: "#/components/schemas/Headers"}
        data: {type: string, description: "The body, if it is UTF-8."}
        data_base64: {type: string, format: byte, description: Any other body.}
        omittedBytes: {type: integer, format: int64, description: The size of a body that was too large to keep.}

    Entry:
      type: object
      required: [position, time]
      properties:
        position: {$ref: "#/components/schemas/Position"}
        time: {type: string, format: date-time, description: The log time.}
        id: {type: string}
        source: {type: string}
        type:
          description: >-
            The `ce-type`, by default `dev.decree.command`. Decree's own are `dev.decree.http` for a replicated request,
            `dev.decree.totals`, `dev.decree.schedule`, `dev.decree.subscription` and those that begin with
            `dev.decree.control.`.
          type: string
        method: {type: string, description: The method of a replicated request.}
        target: {type: string, description: Its path and query.}
        contenttype: {type: string}
        contentencoding: {type: string}
        clienttime: {type: string, description: The `ce-time`.}
        traceparent: {type: string}
        version: {type: integer}
        extensions: {type: object, additionalProperties: {type: string}}
        data: {description: "The payload, as JSON or text."}
        data_base64: {type: string, format: byte, description: A binary payload.}
        omittedBytes: {type: integer, format: int64, description: Replaces a payload above 1 MiB.}
        subscription:
          description: A subscription's record, which can repeat. If it has exactly one event, the payload is its data.
          type: object
          required: [name, causes]
          properties:
            name: {type: string}
            causes:
              description: The commands that caused its events.
              type: array
              items: {$ref: "#/components/schemas/Position"}
            sent: {$ref: "#/components/schemas/Count"}
            control: {type: string, description: "A phrase for a refusal, a resend or a request."}
        void: {type: string, description: Why the entry is not a valid command.}

    Page:
      type: object
      required: [commands, next, earliest, head, incomplete, notes]
      properties:
        commands: {type: array, items: {$ref: "#/components/schemas/ListedCommand"}}
        next:
          description: Pass it as `before`, or as `from` with `oldestFirst`. It is `null` on the last page.
          type: integer
          format: int64
          nullable: true
        earliest: {$ref: "#/components/schemas/Position"}
        head: {$ref: "#/components/schemas/Position"}
        incomplete: {type: boolean, description: The search reached a limit.}
        notes: {type: array, items: {type: string}, description: What the agent does not hold.}

    ListedCommand:
      type: object
      required: [position, time, id, source, type, outcomes]
      properties:
        position: {$ref: "#/components/schemas/Position"}
        time: {$ref: "#/components/schemas/Time"}
        id: {type: string}
        source: {type: string}
        type: {type: string}
        method: {type: string, nullable: true}
        target: {type: string, nullable: true}
        outcomes:
          type: array
          items:
            type: object
            required: [class, result]
            properties:
              class: {type: string}
              result: {$ref: "#/components/schemas/CommandResult"}
              status: {type: integer, nullable: true}
              aborted: {type: boolean, description: The application aborted its response after the status.}

    CommandResult:
      type: object
      required: [state]
      properties:
        state:
          description: >-
            `unverified` means applied, unless it was a duplicate that is no longer in the deduplication window. `reused`
            means that a different command had its ID, and `filtered` that the class does not receive it.
          type: string
          enum: [applied, unverified, ordered, duplicate, reused, void, skipped, filtered, unknown]
        of: {type: integer, format: int64, description: The position of the earlier command with this ID.}
        why: {type: string, description: Why it is void.}

    Story:
      type: object
      required: [position, foundIn, imported, enrichment, classes, events, notes, incomplete]
      properties:
        position: {$ref: "#/components/schemas/Position"}
        time: {$ref: "#/components/schemas/OptionalTime"}
        foundIn: {type: string, enum: [log, snapshot, trimmed]}
        imported: {type: boolean, description: Another engine ordered it.}
        request:
          description: It is `null` if the entry is gone, malformed or not a command.
          type: object
          nullable: true
          required: [id, source, type, headers, attributes, body]
          properties:
            id: {type: string}
            source: {type: string}
            type: {type: string}
            method: {type: string, nullable: true}
            target: {type: string, nullable: true}
            headers: {$ref: "#/components/schemas/Headers"}
            attributes: {type: object, additionalProperties: {type: string}}
            body: {$ref: "#/components/schemas/Payload"}
        enrichment:
          description: The values that `enrich` added. If one replaced a value of the client's, they stay in the body.
          type: array
          items:
            type: object
            required: [pointer, value]
            properties:
              pointer: {type: string}
              value: {$ref: "#/components/schemas/Payload"}
        traceId: {type: string, nullable: true}
        cause:
          description: A schedule or an event, or `null` for a client's command.
          type: object
          nullable: true
          properties:
            schedule:
              type: object
              required: [name, due]
              properties:
                name: {type: string}
                due: {$ref: "#/components/schemas/Time"}
            event:
              type: object
              required: [subscription, position]
              properties:
                subscription: {type: string}
                position: {$ref: "#/components/schemas/Position"}
        classes:
          description: The classes that existed at its position.
          type: array
          items: {$ref: "#/components/schemas/ClassStory"}
        events: {type: array, items: {$ref: "#/components/schemas/Event"}}
        notes: {type: array, items: {type: string}, description: What the agent does not hold.}
        incomplete: {type: boolean, description: "The search reached a limit, or a read failed."}

    Payload:
      type: object
      required: [bytes, text, binary, cut]
      properties:
        contentType: {type: string, nullable: true}
        bytes: {type: integer, format: int64, description: "The size of the whole body, after decompression."}
        text: {type: string, description: In hexadecimal if `binary`. A description replaces a form's binary parts.}
        binary: {type: boolean}
        cut: {type: boolean, description: "`text` has only the start of the body, or of one of its parts."}

    ClassStory:
      type: object
      required: [class, result, aborted, calls, digest, ignored, ignoresFieldOrder]
      properties:
        class: {type: string}
        result: {$ref: "#/components/schemas/CommandResult"}
        status: {type: integer, nullable: true}
        aborted: {type: boolean, description: The application aborted its response after the status.}
        revision: {type: string, nullable: true, description: Known only for a class with handovers.}
        key: {type: string, nullable: true, description: Equal for commands with the same key.}
        calls: {type: array, items: {$ref: "#/components/schemas/RecordedCall"}}
        retriedAt: {type: array, items: {type: integer, format: int64}, description: The log times at which a retry after a failed call was decided.}
        canceledAt: {$ref: "#/components/schemas/OptionalTime"}
        disputedAt: {type: integer, format: int64, nullable: true, description: Where the agents' digests differed.}
        digest: {type: string, enum: [Outcome, Status, None]}
        ignored: {type: array, items: {type: string}, description: The rule's `digestIgnore`.}
        ignoresFieldOrder: {type: boolean}

    RecordedCall:
      description: A stream that is still running has `started` and the `response` so far, but no `finished`.
      type: object
      required: [requestHash, occurrence]
      properties:
        request: {$ref: "#/components/schemas/CallRequest"}
        requestHash: {type: string}
        occurrence: {type: integer, description: The number of the command's earlier calls with that hash.}
        started: {$ref: "#/components/schemas/OptionalTime"}
        finished: {$ref: "#/components/schemas/OptionalTime"}
        response: {$ref: "#/components/schemas/StoredResponse"}
        usage: {$ref: "#/components/schemas/Usage"}
        canceled: {type: boolean, description: "A [cancellation](../how-to/stop.md) cut or refused the call."}

    Usage:
      description: Set for a call to a model. A count that its response lacks is null.
      type: object
      nullable: true
      properties:
        model: {type: string, nullable: true}
        inputTokens: {type: integer, format: int64, nullable: true, description: Includes the cached tokens.}
        cachedTokens: {type: integer, format: int64, nullable: true}
        outputTokens: {type: integer, format: int64, nullable: true, description: Includes the tokens of reasoning.}

    CallRequest:
      type: object
      nullable: true
      description: Null if only a snapshot holds the call, or if a sidecar of 0.7.0 or earlier made it.
      required: [method, service, path]
      properties:
        method: {type: string}
        service: {type: string, description: "The origin, or `upstream NAME` if the application called the sidecar's URL."}
        upstream: {type: string, nullable: true, description: The upstream whose `matchUrl` covers the call.}
        path: {type: string, description: With `*` for each segment that looks like a token.}
        prompt: {$ref: "#/components/schemas/Prompt"}

    Prompt:
      description: What a model was asked since its last message. It has the fields of a `Payload`.
      type: object
      nullable: true
      required: [bytes, text, binary, cut]
      properties:
        contentType: {type: string, nullable: true}
        bytes: {type: integer, format: int64}
        text: {type: string}
        binary: {type: boolean}
        cut: {type: boolean}

    StoredResponse:
      type: object
      nullable: true
      required: [status, headers, body]
      properties:
        status: {type: integer}
        headers: {$ref: "#/components/schemas/Headers"}
        body: {$ref: "#/components/schemas/Payload"}
        answer: {$ref: "#/components/schemas/ModelAnswer"}

    ModelAnswer:
      description: A model's streamed answer, reassembled.
      type: object
      nullable: true
      required: [text, reasoning, toolCalls, cut]
      properties:
        model: {type: string, nullable: true}
        text: {type: string}
        reasoning: {type: string}
        toolCalls: {type: array, items: {$ref: "#/components/schemas/ToolCall"}}
        finishReason: {type: string, nullable: true}
        complete: {type: boolean, description: "The model has marked its end, with or without a reason."}
        cut: {type: boolean}

    ToolCall:
      type: object
      required: [name, arguments]
      properties:
        name: {type: string}
        arguments: {type: string}

    Event:
      type: object
      required: [subscription, class, id, type, position, time, body, delivery]
      properties:
        subscription: {type: string}
        class: {type: string, description: The class that produced it.}
        id: {type: string}
        type: {type: string}
        position: {$ref: "#/components/schemas/Position"}
        time: {$ref: "#/components/schemas/Time"}
        body: {$ref: "#/components/schemas/Payload"}
        delivery:
          type: object
          required: [state]
          properties:
            state: {type: string, enum: [pending, sent, refused, command, dropped, unknown]}
            time: {type: integer, format: int64, description: When it was `sent`.}
            status: {type: integer, description: The status with which it was `refused`.}
            class: {type: string, description: The class for which it became a `command`.}

    AnsweredCommand:
      type: object
      required: [position, response, acknowledged]
      properties:
        position: {$ref: "#/components/schemas/Position"}
        response: {type: integer, format: int64, description: The response's fingerprint.}
        recorded: {type: integer, nullable: true, description: The status that the log has recorded.}
        acknowledged: {type: boolean, description: This agent has returned the response to a client.}

    EventList:
      type: object
      required: [subscription, stopped, backlog, waiting, refused, unlisted]
      properties:
        subscription: {type: string}
        stopped: {type: boolean, description: The endpoint is not called until you resume the subscription.}
        problem: {type: string, nullable: true, description: Why the next event is not sent.}
        backlog: {$ref: "#/components/schemas/Count"}
        waiting: {type: array, items: {$ref: "#/components/schemas/ListedEvent"}}
        refused: {type: array, items: {$ref: "#/components/schemas/ListedEvent"}, description: Newest first.}
        unlisted: {type: integer, format: int64, description: The number of earlier refused events.}
        unconfirmed: {type: integer, format: int64, description: "The number of this agent's events that wait for a majority."}
        unconfirmedProblem: {type: string, nullable: true, description: Why they are stalled.}

    ListedEvent:
      type: object
      required: [number, cause, id, type, excerpt, canResend]
      properties:
        number: {$ref: "#/components/schemas/Count"}
        cause: {$ref: "#/components/schemas/Position"}
        id: {type: string}
        type: {type: string}
        refusedAt: {$ref: "#/components/schemas/OptionalTime"}
        reason: {type: string, nullable: true}
        excerpt: {type: string, description: "The start of the endpoint's last response, or why the event was withheld."}
        canResend: {type: boolean}

    AffectedEvents:
      type: object
      required: [events, trimmed]
      properties:
        events: {$ref: "#/components/schemas/Count"}
        trimmed: {type: integer, format: int64, description: The number of further events that the log no longer has.}

    RequestedSnapshot:
      type: object
      required: [position]
      properties:
        position: {$ref: "#/components/schemas/Position"}

    ExportRequest:
      description: By default, an export reaches from the newest snapshots to the log's end.
      type: object
      properties:
        since: {$ref: "#/components/schemas/Point"}
        until: {$ref: "#/components/schemas/Point"}

    Point:
      description: Set exactly one of the two.
      type: object
      properties:
        position: {$ref: "#/components/schemas/Position"}
        time: {$ref: "#/components/schemas/Time"}

    ExportSummary:
      description: The main fields of what `decree inspect -o json` prints.
      type: object
      required: [id, created, classes, commands, last, time, bytes]
      properties:
        id: {type: string}
        created: {$ref: "#/components/schemas/Time"}
        classes: {type: array, items: {type: string}}
        commands: {$ref: "#/components/schemas/Count"}
        last: {$ref: "#/components/schemas/Position"}
        time: {$ref: "#/components/schemas/Time"}
        bytes: {$ref: "#/components/schemas/Count"}
      additionalProperties: true

    Increment:
      type: object
      required: [add]
      properties:
        add: {type: integer, format: int64, minimum: 0}

    Age:
      description: >-
        0 unless the value is stale. Then it is the milliseconds since this agent last had all values, or `null` if it
        never had.
      type: integer
      format: int64
      nullable: true

    Counter:
      type: object
      required: [name, value, stale, ageMs]
      properties:
        name: {type: string}
        value: {$ref: "#/components/schemas/Count"}
        stale: {type: boolean}
        ageMs: {$ref: "#/components/schemas/Age"}

    MemberSet:
      type: object
      required: [name, members, stale, ageMs]
      properties:
        name: {type: string}
        members: {type: array, items: {type: string}, description: Sorted.}
        stale: {type: boolean}
        ageMs: {$ref: "#/components/schemas/Age"}

    Trouble:
      type: object
      required: [reason, message]
      properties:
        reason: {type: string, description: "A reason on the [troubleshooting page](../troubleshooting.md)."}
        message: {type: string}

    Status:
      description: |
        The agent's state. The schema's properties are the fields that a client acts on. These fields help with diagnosis:

        | Field | Meaning |
        | --- | --- |
        | `pod`, `uid`, `engine`, `class` | The agent's identity. |
        | `shutdown` | The shutdown phase. |
        | `localApiRestricted` | `true` if the sidecar enforces `spec.restrictLocalApi`. |
        | `rollout` | With handovers: the agent's `revision` and `role`, the `active` revision, the `step` and `incoming` revision of an open handover, and the last `failure`. A new pod is `prepared` once it has fetched the newest snapshot. A resync adds the `chosen` pod, and then `resynced` or `resyncFailure`. |
        | `withoutKey` | Commands that [had no key](keys.md#requests-without-a-key): for each `reason` and `rule` (an index from 0), a `message`, their `count` and the latest `position`. |
        | `directCalls` | The addresses of [refused and direct calls](../how-to/direct-calls.md): for each, the `scheme`, `host` and `port`, a command's `route`, and any `upstream` and `matchUrl` at that address. A refused one has the scheme `refused`, and a GET of only a new process has `isCold`. |
        | `instance` | A number that changes when the application restarts. A request for a resync names it. |
        | `resyncObstacle` | Why a resync cannot take this agent's state now, if it cannot |
        | `document` | The sidecar configuration: whether it is loaded (`known`), its error (`trouble`), and the log's `topic` and `topicId`. |
        | `replica.position`, `.next`, `.head` | Last processed position, next position to process, and next position in the log. |
        | `replica.startHead`, `.reached` | The head at startup, and whether the replica has reached it. |
        | `replica.incarnation`, `.version` | The log's incarnation, and its version at the replica's position. |
        | `replica.finishedEarly` | With keys, the positions of the applied commands beyond `replica.position`. Left out if there are none. |
        | `replica.lag`, `.lagMs` | Unprocessed entries, and the age of the oldest. |
        | `replica.digest` | `position` and `hash` of the digest. |
        | `replica.stateCheck` | `position`, `path` and `hash` of the last state check. For a volume, short hashes of its files and tables follow that hash. |
        | `replica.poisoned`, `replica.withheld` | The position of the poison command that halts the replica, and of a command that is held for a skip. |
        | `replica.uncomparedFiles` | The stores that the [check of a volume](../how-to/find-divergence.md#compare-files) cannot compare. |
        | `replica.refused` | `position` of a command that has been refused for longer than `app.overdueAfter`. |
        | `replica.application` | `unknown`, `healthy`, `unwell`, `refusing` or `overdue`. |
        | `replica.trouble`, `.suspicion` | Why the replica is blocked, and any sign of nondeterminism. Both also appear in `troubles`. |
        | `replica.callsFor` | Remediation that the agent needs: `ContainerRestart` or `Eviction`. |
        | `replica.rebuild` | Progress of a rebuild: `position`, `target` and `remainingMs`. |
        | `replica.counts`, `.tally` | Entry and delivery counters, as in the metrics. |
        | `group` | Raft backend: this `member`, and its view of `incarnation`, `role`, `leader`, `term`, `committed` and `members`. |
        | `group.first` | Raft index of the first entry that this member has not purged. |
        | `group.certificateExpires` | When a standalone member's certificate expires, in RFC 3339. |
        | `group.published`, `.ingested` | Leader only: progress on the decisions and proposals topics. |
        | `proposals` | `outstanding` commands, their `limit`, and how many of them are `queued` before the log. `unrecorded` is set while the log lacks the status of a command that this agent has just acknowledged. |
        | `heartbeats` | `sequence` of the last accepted heartbeat, and the error (`trouble`) if the latest one failed. |
        | `events` | Whether this agent is the `emitter`, the first position that is not emitted (`cursor`), and the `pending` and `emitted` counts. |
        | `subscriptions` | For each subscription from this class: its `name`, the counts `events`, `backlog`, `refused` and `resent`, the `lastRefusal`, the event with a `tentativeRefusal`, the annotation's `lastRequest`, any `problem` and its `nextEvent`, and whether it is `stopped`, the backlog is `full`, this agent is the `sender`, and the log has its events (`drained`). |
        | `conflictFree.shard`, `.objects`, `.fields` | This agent's shard ID, and how many counters and sets, and fields in them, it knows. |
        | `conflictFree.connected`, `.redisTrouble` | Whether Redis is available, and the error if it is not. |
        | `conflictFree.logged`, `.aggregator`, `.trouble` | Whether the log's settings enable totals, whether this agent appends them, and the cause of [`TotalsStalled`](../troubleshooting.md#totalsstalled). |
        | `conflictFree.updatesShared`, `.updatesDeferred` | Update counters, as in the metrics. |
        | `upstreams[]` | Each upstream's `name`, breaker `state`, calls `inFlight`, `successes`, `failures` and `rejections`. |
        | `tracing` | The OTLP `endpoint`, and the error (`trouble`) if the latest export failed. |
        | `quota` | The `commandsPerSecond` and `bytesPerSecond` in effect. |
        | `skip` | Present while a `command` is held or blocks the agent. `isEvent` says that it came from a subscription, and `hasEvent` that a subscription has its event, which prevents a skip. `isUnaffected` says that the agent has passed a held command without receiving it. |
        | `snapshots.newest` | `position`, compressed `bytes` and `time` (Unix milliseconds) of the class's newest snapshot. `trimBefore` is the position before which the class does not need the log. |
        | `snapshots.kept` | Positions of the class's usable snapshots, oldest first. |
        | `snapshots.restorableFrom` | The time from which the class can be exported at every moment, in Unix milliseconds. Null while the history reaches back to the log's start, and absent while it is unknown. It can lag a trim by 10 seconds. |
        | `snapshots.erasure` | With `eraseAfter`, the last erasure that has finished: its `position`, and the time `erasedBefore` in Unix milliseconds. Both are null until one is known. `waitsFor` says what holds up a later one. |
        | `snapshots.restored` | Position of the snapshot from which this sidecar process last restored the application. |
        | `snapshots.busy`, `.saved`, `.failed` | Whether this agent is taking a snapshot, and its attempts, as in the metrics. |
        | `snapshots.stateBytes`, `.volumeBytes`, `.saveMs` | The uncompressed size of the newest snapshot, the size of the sidecar's volume, and how long this agent's last save took. Each is absent while it is unknown. |
        | `paced.snapshotMs`, `.checkMs` | The intervals between snapshots and between state checks, each only while [pacing](../how-to/snapshots.md#pauses) lengthens it. |

        `conflictFree`, `upstreams`, `tracing`, `quota` and `snapshots` are present only while that feature is on.
      type: object
      required: [pod, build, level, version, ready, unready, troubles]
      properties:
        pod: {type: string}
        engine: {type: string, nullable: true}
        class: {type: string, nullable: true}
        build: {type: string, description: The sidecar's version.}
        level: {type: integer, description: Its protocol level.}
        version: {type: integer, description: The highest command version that the application supports.}
        ready: {type: boolean}
        unready: {type: array, items: {$ref: "#/components/schemas/Trouble"}, description: Each cause of unreadiness.}
        troubles:
          description: All current problems, including those that do not affect readiness.
          type: array
          items: {$ref: "#/components/schemas/Trouble"}
        replica:
          type: object
          nullable: true
          required: [state, position, head, lag, lagMs]
          properties:
            state: {type: string, enum: [Waiting, CatchingUp, Rebuilding, Running, Halted, Draining]}
            position: {$ref: "#/components/schemas/OptionalPosition"}
            head: {$ref: "#/components/schemas/OptionalPosition"}
            lag: {$ref: "#/components/schemas/OptionalCount"}
            lagMs: {$ref: "#/components/schemas/OptionalCount"}
          additionalProperties: true
        snapshots:
          type: object
          required: [newest]
          properties:
            newest:
              type: object
              nullable: true
              required: [position, bytes, time]
              properties:
                position: {$ref: "#/components/schemas/Position"}
                bytes: {$ref: "#/components/schemas/Count"}
                time: {$ref: "#/components/schemas/Time"}
              additionalProperties: true
          additionalProperties: true
        subscriptions:
          type: array
          items:
            type: object
            required: [name, backlog, sender]
            properties:
              name: {type: string}
              backlog: {$ref: "#/components/schemas/Count"}
              sender: {type: boolean}
            additionalProperties: true
      additionalProperties: true
