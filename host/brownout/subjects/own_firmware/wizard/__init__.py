"""The wizard of `brownout new outage`: it watches a user's boards, asks questions, and writes a campaign.

It uses the labs in `../lab`. Nothing that carries out or judges a run imports it.
"""
