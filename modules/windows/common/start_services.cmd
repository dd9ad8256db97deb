@echo off
rem The start_prim of a mirror, or the start_both of a farm. Starts the SERVICES in order.
"%SAFE%havre.exe" application start
exit /b %errorlevel%
