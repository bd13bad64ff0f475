"""Lua scripts.

scripts, script_workers    EVAL; the processes in which scripts run,
script_process, lua        their program, and its interpreter
"""
