"""Tests the workflow without a cluster, a provider or a database."""

from unittest import mock

from tasks import Order, Receipt, Shipment, fulfil

import hustings as hs


def test_an_order_is_stored_although_the_provider_fails_once() -> None:
    order, shipment = Order(reference="A1", cents=1200), Shipment(tracking="T1")
    receipt = Receipt(payment="pay-1", order=order)
    with (
        hs.testing.inline(allow_pickle=False) as cluster,
        mock.patch("tasks.charge", side_effect=[ConnectionError("busy"), receipt]) as charge,
        mock.patch("tasks.store") as store,
    ):
        future = fulfil.submit(order)
        cluster.advance("1d")
        store.assert_not_called()
        cluster.signal(future, "shipped", shipment)
        assert future.result() == receipt
    assert charge.await_count == 2
    store.assert_awaited_once_with(receipt, shipment)
