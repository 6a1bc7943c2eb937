"""The arguments `read_only` and `verify`."""

import asyncio
import os
import shutil
from pathlib import Path

import pytest

import strandline
from strandline import Event, Query, States

EVENT = Event("t", "/s", "1", tags="a")
COUNT = States(0, lambda count, event: count + 1).of(Query(tags="a"))
MANY = "[Event('t', '/s', f'payload-{n:<200}', tags=f'n:{n}') for n in range(1, 10_001)]"
# Those events have 2.5 MB. Each scan begins with a read of 256 KiB.
LITTLE = 600_000


@pytest.fixture(autouse=True)
def patience(monkeypatch):
    """A slow machine must not look like a killed writer."""

    def pauses(count):
        monkeypatch.setattr("strandline._directory.read_only.PROOF_PAUSES", [0.01] * count)

    pauses(60_000)
    return pauses


@pytest.fixture
def reader(path):
    path.mkdir(exist_ok=True)
    with strandline.open(path, read_only=True) as reader:
        yield reader


@pytest.fixture
def large(spawn):
    assert spawn(f"journal.append({MANY}); journal.close()").wait() == 0


def append(path, *batches):
    with strandline.open(path) as journal:
        for batch in batches:
            journal.append(batch)


def files(path):
    return {file.name: file.read_bytes() for file in path.iterdir()}


def segments(path):
    return sorted(path.glob("event-journal-*.seg"))


def bytes_read():
    return int(Path("/proc/self/io").read_text().split()[1])


def test_a_reader_sees_each_acknowledged_append(journal, path):
    with strandline.open(path, read_only=True) as reader:
        for count in 2, 4, 6:
            journal.append([EVENT, EVENT, Event("other", "/s")])
            assert reader.read_state(COUNT) == (count, journal.select().position)
        saved = journal.select(limit=1).position
        for options in {}, {"after": saved}, {"before": 5}, {"backwards": True, "limit": 3}, {"limit": 1}:
            assert list(reader.select(tags="a", **options)) == list(journal.select(tags="a", **options))
            assert reader.select(tags="a", **options).position == journal.select(tags="a", **options).position


def test_a_reader_refuses_appends_and_decisions(journal, path):
    with strandline.open(path, read_only=True) as reader:
        calls = {"append": [EVENT], "decide": [Query(), pytest.fail], "decide_on": [COUNT, pytest.fail]}
        for name, arguments in calls.items():
            with pytest.raises(strandline.Refused, match="read_only=True"):
                getattr(reader, name)(*arguments)
            with pytest.raises(strandline.Refused, match="read_only=True"):
                asyncio.run(getattr(reader, f"{name}_async")(*arguments))
    assert not journal.select()
    with pytest.raises(strandline.Closed):
        reader.select()


def test_followers_get_whole_batches_of_a_busy_writer(reader, spawn, path):
    spawn("for n in range(500): journal.append([Event('t', '/s', 'x' * n, tags='a')] * 2)\ninput()", "shared=False")
    for seq, event in zip(range(1, 1001), reader.follow()):
        assert (event.seq, event.continues_batch) == (seq, seq % 2 == 1)
    with pytest.raises(strandline.Locked, match="read_only=True"):
        strandline.open(path, shared=False)


def test_a_task_waits_for_a_journal_that_does_not_exist_yet(reader, path):
    async def main():
        waiting = asyncio.ensure_future(anext(reader.follow()))
        assert (await reader.read_state_async(COUNT))[0] == 0
        assert not files(path)
        append(path, EVENT)
        assert (await waiting).seq == 1

    asyncio.run(main())


def test_a_directory_without_a_journal_gets_a_warning(tmp_path, caplog):
    strandline.open(tmp_path, read_only=True).close()
    assert "has no journal yet" in caplog.text


def test_a_missing_oldest_segment_is_a_loss_and_not_a_trim(path):
    # The first tag begins a new segment.
    append(path, Event("t", "/s"), EVENT)
    segments(path)[0].unlink()
    with strandline.open(path, read_only=True) as reader:
        with pytest.raises(strandline.MissingEvents, match="events 1 to 1 are lost"):
            reader.select()
        assert len(reader.select(after=1)) == 1


def test_a_missing_directory_is_not_created(path):
    with pytest.raises(strandline.StorageError):
        strandline.open(path, read_only=True)
    assert not path.exists()


def test_a_backup_is_read_unchanged_and_after_its_update(path, tmp_path, command):
    backup = tmp_path / "backup"
    backup.mkdir()
    with strandline.open(backup, read_only=True) as reader:
        for count in 1, 2:
            append(path, EVENT)
            command("backup", path, "--to", backup)
            before = files(backup)
            assert reader.read_state(COUNT)[0] == count
            assert files(backup) == before


def test_a_backup_refuses_appends_and_decisions_until_it_is_restored(path, tmp_path, command):
    append(path, EVENT)
    command("backup", path, "--to", tmp_path / "backup")
    with strandline.open(tmp_path / "backup") as backup:
        assert backup.read_state(COUNT)[0] == 1
        with pytest.raises(strandline.Refused, match="is a backup"):
            backup.append(EVENT)
        with pytest.raises(strandline.Refused, match="is a backup"):
            backup.decide_on(COUNT, lambda _: [EVENT])
    command("restore", tmp_path / "backup", "--to", tmp_path / "restored")
    append(tmp_path / "restored", EVENT)


def test_an_unproven_event_is_reported_and_can_be_replaced(reader, path, tmp_path, patience):
    patience(1)
    append(path, EVENT)
    other = shutil.copytree(path, tmp_path / "other")
    append(other, Event("t", "/s", "unproven", tags="b"))
    (segment,) = segments(path)
    proven = segment.read_bytes()
    written = (other / segment.name).read_bytes()
    # Each frame begins with the same magic bytes, and the last frame is the mark.
    segment.write_bytes(written[: written.rindex(written[:4])])
    for read in (reader.select, lambda: reader.select(after=2), lambda: reader.read_state(COUNT)):
        with pytest.raises(strandline.Unavailable, match="before=2"):
            read()
    assert len(reader.select(before=2)) == 1
    assert next(reader.follow()).seq == 1
    segment.write_bytes(proven)
    append(path, Event("t", "/s", "replaced", tags="a"))
    assert [event.data for event in reader.select(tags="a")] == [b"1", b"replaced"]
    assert not reader.select(tags="b")


def test_a_restore_invalidates_positions_and_states(reader, path, tmp_path, command):
    append(path, EVENT)
    command("backup", path, "--to", tmp_path / "backup")
    append(path, EVENT)
    _, position = reader.read_state(COUNT)
    shutil.rmtree(path)
    command("restore", tmp_path / "backup", "--to", path)
    append(path, Event("other", "/s"))
    assert reader.read_state(COUNT)[0] == 1
    with pytest.raises(strandline.StalePosition):
        reader.select(after=position)


def test_files_that_are_put_back_invalidate_states(reader, path, tmp_path):
    append(path, EVENT)
    other = shutil.copytree(path, tmp_path / "other")
    append(other, Event("t", "/s", "1", tags="b"))
    append(path, EVENT)
    assert reader.read_state(COUNT)[0] == 2
    shutil.copytree(other, path, dirs_exist_ok=True)
    assert reader.read_state(COUNT)[0] == 1


def test_a_reader_follows_rotations_and_reports_trims_and_losses(reader, path, command):
    for count in range(1, 6):
        command("record", path, "--segment-size", "4KiB", input=b"1" * 3000 + b"\n")
        assert len(reader.select()) == count
    assert reader.read_state(COUNT)[0] == 0
    command("compact", path, "--through", "2")
    with pytest.raises(strandline.MissingEvents):
        reader.read_state(COUNT)
    assert [event.seq for event in reader.select(after=2)] == [3, 4, 5]
    for segment in reversed(segments(path)):
        segment.unlink()
        with pytest.raises(strandline.MissingEvents):
            reader.select(after=2)


def test_a_call_reads_little_after_a_small_change(large, reader, spawn):
    program = """
        for size in sys.stdin:
            journal.append(Event('t', '/s', bytes(int(size)), tags='a'))
            print(journal.append([Event('t', '/s')])[0])
    """
    writer = spawn(program)
    # A payload of zeros must not pass for the preallocated end.
    for size in *[1] * 10, 500_000, 1:
        print(size, file=writer.stdin, flush=True)
        last = int(writer.stdout.readline())
        assert reader.select(backwards=True, limit=1)[0].seq == last
    print(1, file=writer.stdin, flush=True)
    writer.stdout.readline()
    before = bytes_read()
    assert len(reader.select(tags="n:77", before=last)) == 1
    assert bytes_read() - before < LITTLE


def test_a_bad_index_is_rebuilt_in_memory(large, reader, path, command):
    (index,) = path.glob("*.index")
    index.write_bytes(index.read_bytes()[:8192].ljust(index.stat().st_size, b"\0"))
    before = files(path)
    assert [event.seq for event in reader.select(tags="n:7777")] == [7777]
    assert command("cat", path, "--tag", "n:7777").count(b"\n") == 1
    assert files(path) == before


def test_a_forked_child_keeps_reading(reader, path):
    append(path, EVENT)
    if not (child := os.fork()):
        try:
            os._exit(len(reader.select()))
        finally:
            os._exit(9)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 1


@pytest.mark.parametrize(
    "end", ["journal.close(); os._exit(0)", "import ctypes; ctypes.pythonapi.Py_IncRef(ctypes.py_object(journal))"]
)
@pytest.mark.parametrize("shared", [True, False])
def test_a_quick_opening_reads_little_after_a_close_or_an_exit(spawn, path, shared, end):
    assert spawn(f"journal.append({MANY}); {end}", f"shared={shared}").wait() == 0
    for options in {"read_only": True}, {"index_cache_bytes": 0}:
        before = bytes_read()
        with strandline.open(path, **options) as journal:
            assert len(journal.select(tags="n:77")) == 1
        assert bytes_read() - before < LITTLE


@pytest.mark.parametrize("later_calls", [0, 4])
@pytest.mark.parametrize("read_only", [True, False])
def test_corruption_fails_the_opening_or_else_the_read(large, path, read_only, later_calls, caplog):
    (segment,) = segments(path)
    segment.write_bytes(segment.read_bytes().replace(b"payload-500 ", b"############"))
    with strandline.open(path, read_only=read_only) as journal:
        assert len(journal.select(tags="n:77")) == 1
        with pytest.raises(strandline.Corrupt):
            journal.select(tags="n:500")
        for _ in range(later_calls):
            assert len(journal.select(tags="n:77")) == 1
    assert caplog.text.count("is corrupt; run `strandline doctor`") == (0 if read_only else 1)
    for verify in "all", "tail":
        with pytest.raises(strandline.Corrupt):
            strandline.open(path, verify=verify, read_only=read_only)


@pytest.mark.parametrize(("name", "value"), [("verify", "none"), ("index_cache_bytes", -1), ("read_only", "yes")])
def test_an_invalid_setting_is_named(path, name, value):
    with pytest.raises((TypeError, ValueError), match=f"^{name} must"):
        strandline.open(path, **{name: value})
