"""The holder of a block lives exactly as long as the block."""

from contextlib import ExitStack, suppress

from crdtkv.client.block_exit import block_exit, holder_of


class Manager:
    def __enter__(self):
        self.holder = holder_of(self)

    @block_exit
    def __exit__(self, *_):
        pass

    async def __aenter__(self):
        self.holder = holder_of(self)

    @block_exit
    async def __aexit__(self, *_):
        pass


def test_a_with_statement_is_the_holder():
    manager = Manager()
    with suppress(KeyError), manager:
        with Manager():
            assert manager.holder() is not None
        raise KeyError
    assert manager.holder() is None


async def test_an_async_with_statement_is_the_holder():
    async with (manager := Manager()):
        assert manager.holder() is not None
    assert manager.holder() is None


def test_without_a_statement_the_manager_is_the_holder():
    manager = Manager()
    assert hasattr(manager, "__exit__")
    with Manager(), ExitStack() as stack:
        stack.enter_context(manager)
        assert manager.holder() is manager
