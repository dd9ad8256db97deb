@echo off
rem The stop_prim of a mirror, or the stop_both of a farm. Stops the SERVICES in reverse order.
rem Arguments: [force] FROM TO ACTION. A second call with "force" kills what still runs.
set how=stop
if "%~1"=="force" set how=kill
"%SAFE%havre.exe" application %how%
exit /b %errorlevel%
