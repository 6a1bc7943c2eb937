"""Owners that leave, die, stop and fork."""

import itertools
import os
import shutil
import signal
import stat
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import strandline
from strandline import Event

pytestmark = pytest.mark.directory

EVENT = Event("sold", "/shop")


def kill(process):
    process.kill()
    process.wait()


def stop(process):
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)


def test_a_guest_and_its_follower_continue_after_a_kill(path, spawn):
    owner = spawn()
    with strandline.open(path) as journal:
        journal.append(EVENT)
        follower = journal.follow()
        assert next(follower).seq == 1
        kill(owner)
        assert journal.append(EVENT) == range(2, 3)
        assert spawn("journal.append(Event('t', '/s'))").wait() == 0
        assert [next(follower).seq, next(follower).seq] == [2, 3]
    assert not (path / "python.sock").exists()


@pytest.mark.parametrize("ending", ["journal.close(); os._exit(0)", "pass", "os.fork(); os._exit(0)"])
def test_an_owner_that_is_not_killed_answers_every_append(path, spawn, ending):
    owner, numbers = spawn(f"next(journal.follow(tags='100')); {ending}"), itertools.count()

    def append(_):
        while owner.poll() is None:
            journal.append(Event("t", "/s", tags=str(next(numbers))))

    with strandline.open(path, timeout=600) as journal, ThreadPoolExecutor(8) as pool:
        list(pool.map(append, range(8)))
        assert sorted(int(event.tags[0]) for event in journal.select()) == list(range(next(numbers)))


def test_an_exit_without_close_hands_over_in_order(spawn, path):
    assert spawn("pass").wait() == 0
    assert not (path / "python.sock").exists()


def test_children_of_multiprocessing_use_an_inherited_handle_and_need_not_close_it(spawn, path):
    program = """
        import multiprocessing
        def work(count):
            for _ in range(count):
                journal.append(Event("t", "/s"))
        children = [multiprocessing.get_context("fork").Process(target=work, args=[50 * n]) for n in (1, 2, 3, 4)]
        [child.start() for child in children]
        [child.join() for child in children]
        print(os.path.exists(sys.argv[1] + "/python.sock"), len(journal.select()))
    """
    assert spawn(program).stdout.read() == "False 500\n"


def test_an_idle_child_does_not_keep_the_lock_of_a_killed_parent(path, spawn):
    parent = spawn("""
        if os.fork() == 0:
            sys.stdin.readline()
        print(journal.append(Event("t", "/s"))[0])
        sys.stdin.read() if len(journal.select()) > 1 else os.kill(os.getpid(), signal.SIGKILL)
    """)
    assert (parent.stdout.readline(), parent.wait()) == ("1\n", -signal.SIGKILL)
    with strandline.open(path) as journal:
        journal.append(EVENT)
        parent.stdin.close()
        assert parent.stdout.read() == "3\n"


def test_a_stopped_owner_causes_errors_and_its_late_answer_is_ignored(path, spawn):
    owner = spawn()
    with strandline.open(path, timeout=600) as patient, strandline.open(path, timeout=600) as journal:
        journal._store.timeout = 1
        stop(owner)
        with pytest.raises(strandline.Unconfirmed):
            journal.append(EVENT)
        with pytest.raises(strandline.Locked, match=f"process {owner.pid}, does not answer"):
            journal.append(EVENT)
        owner.send_signal(signal.SIGCONT)
        assert next(patient.follow()).seq == 1
        assert patient.append(EVENT) == range(2, 3)


@pytest.mark.parametrize(
    ("is_guest", "wait"),
    [
        (False, "next(journal.follow())"),
        (False, "asyncio.run(anext(journal.follow()))"),
        (True, "journal.append(Event('t', '/s'))"),
        (True, "asyncio.run(journal.append_async(Event('t', '/s', bytes(1 << 22))))"),
        (True, "asyncio.run(anext(journal.follow()))"),
        (True, "strandline.open(sys.argv[1], timeout=600)"),
    ],
)
def test_ctrl_c_ends_a_wait(spawn, is_guest, wait):
    owner = is_guest and spawn()
    waiting = spawn(f"import asyncio; sys.stdin.readline(); print('waits'); {wait}")
    if owner:
        stop(owner)
    waiting.stdin.close()
    assert waiting.stdout.readline() == "waits\n"
    time.sleep(0.2)
    waiting.send_signal(signal.SIGINT)
    assert waiting.wait(120) == -signal.SIGINT


def test_a_directory_that_is_not_shared_is_locked(path, spawn):
    spawn(options="shared=False")
    for shared in True, False:
        with pytest.raises(strandline.Locked, match="shared="):
            strandline.open(path, shared=shared, timeout=0)


def test_the_last_handle_releases_the_directory_even_without_close(path, spawn):
    first, second = strandline.open(path), strandline.open(path / ".")
    first.close()
    second.append(EVENT)
    del first, second
    assert spawn("print(len(journal.select()))", "shared=False").stdout.read() == "1\n"


@pytest.mark.parametrize("path", ["long" * 50], indirect=True, ids=["long"])
def test_the_socket_is_private_under_any_umask_and_on_a_long_path(path, spawn):
    before = os.umask(0)
    try:
        spawn()
    finally:
        os.umask(before)
    assert (path / "python.sock").stat().st_mode == stat.S_IFSOCK | 0o600
    with strandline.open(path) as journal:
        assert journal.append(EVENT) == range(1, 2)


def test_a_copy_with_hard_links_does_not_reach_the_owner_of_its_original(path, spawn):
    spawn()
    (copy := path.parent / "copy").mkdir()
    os.link(path / "python.sock", copy / "python.sock")
    with strandline.open(copy) as other, strandline.open(path) as journal:
        other.append(EVENT)
        assert not journal.select()


def test_a_guest_does_not_take_over_a_new_directory_of_the_same_name(path, spawn):
    owner = spawn()
    with strandline.open(path) as journal:
        kill(owner)
        shutil.rmtree(path)
        path.mkdir()
        with pytest.raises(strandline.StorageError, match="moved or deleted"):
            journal.append(EVENT)


def test_a_full_disk_stores_nothing_and_the_journal_continues(spawn):
    program = """
        import resource
        resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, -1))
        try:
            journal.append(Event("t", "/s", bytes(2 << 20)))
        except strandline.StorageError:
            print(journal.append(Event("t", "/s")))
    """
    assert spawn(program).stdout.read() == "range(1, 2)\n"


def test_a_stopped_journal_is_opened_again_and_its_loss_is_reported(journal, path):
    journal.append(EVENT)
    next(path.glob("*.seg")).unlink()
    with pytest.raises((strandline.Unconfirmed, strandline.MissingEvents)):
        journal.append(EVENT)
    with pytest.raises(strandline.MissingEvents):
        journal.select()


def test_a_daemon_thread_in_a_takeover_does_not_hold_up_the_exit(spawn):
    program = """
        import atexit, threading
        atexit._run_exitfuncs()
        holder = threading.Thread(target=strandline._directory.link._lock.acquire)
        holder.start(), holder.join()
        class Application:
            def __del__(self, journal=journal, write=os.write, Closed=strandline.Closed):
                try:
                    journal.select()
                except Closed:
                    journal.close()
                    write(1, b"closed")
        application = Application()
    """
    assert spawn(program).communicate(timeout=120)[0] == "closed"


def test_a_guest_passes_on_the_exception_of_a_signal_handler(spawn):
    program = """
        def alarm(*_):
            raise TimeoutError("mine")
        signal.signal(signal.SIGALRM, alarm)
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.05)
            next(journal.follow())
        except TimeoutError as error:
            print(error)
    """
    spawn()
    assert spawn(program).stdout.read() == "mine\n"


def test_a_follower_lets_other_greenlets_run(spawn):
    program = """
        import gevent.monkey
        gevent.monkey.patch_all(ssl=False)
        gevent.spawn(journal.append, Event("t", "/s"))
        print(next(journal.follow(timeout=60)).seq)
    """
    assert spawn(program).stdout.read() == "1\n"
