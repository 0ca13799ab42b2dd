"""A tracer does not change a command's values in generator 2."""

import random
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from opentelemetry.instrumentation.threading import ThreadingInstrumentor
from opentelemetry.sdk.trace import TracerProvider

from support import LOG_TIME, TIMEOUT, command, in_command

TRACER = TracerProvider().get_tracer("test")


def observe():
    with ThreadPoolExecutor(1) as pool:
        return random.random(), time.time(), pool.submit(uuid.uuid4).result(TIMEOUT)


def test_spans_and_wrapped_jobs_leave_the_applications_values(request):
    plain = in_command(observe)
    ThreadingInstrumentor().instrument()
    request.addfinalizer(ThreadingInstrumentor().uninstrument)
    assert in_command(TRACER.start_as_current_span("span")(observe)) == plain


def test_spans_have_real_ids_and_times():
    one, other = (in_command(lambda: TRACER.start_span("span")) for _ in range(2))
    assert one.context.span_id != other.context.span_id
    assert one.start_time / 1e9 > LOG_TIME + 1


def test_a_tracer_still_draws_from_generator_1():
    with command(generator=1):
        trace_id = TRACER.start_span("span").context.trace_id
    assert trace_id == in_command(lambda: random.getrandbits(128), generator=1)
