@echo off
rem Runs before the module starts. Ensures that none of the module's services runs on this node.
"%SAFE%havre.exe" application stop
"%SAFE%havre.exe" application kill
exit /b %errorlevel%
