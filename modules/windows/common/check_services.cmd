@echo off
rem The checker. Fails if one of the SERVICES is not running, or if the optional check_command.cmd
rem fails.
"%SAFE%havre.exe" application check
if not %errorlevel%==0 exit /b 1
if exist "%~dp0check_command.cmd" call "%~dp0check_command.cmd"
exit /b %errorlevel%
