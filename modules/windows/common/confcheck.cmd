@echo off
rem Refuses a node on which one of the SERVICES is missing or starts automatically.
"%SAFE%havre.exe" application confcheck
exit /b %errorlevel%
