-- The rows of the MSI package that wixl 0.101 cannot write. windows.sh passes each statement to
-- msibuild. A statement ends with a semicolon at the end of a line. The names in quotation marks
-- are pages of Microsoft's Windows Installer documentation.

-- "SecureCustomProperties": the options and the results of searches that the elevated part of the
-- installation needs.
UPDATE Property SET Value = 'REPLACED;NEWER;CURRENTBUILD;OWNER;ALLOWFROM;WITNESS;FORCE;DOWNGRADE'
    WHERE Property = 'SecureCustomProperties';

-- "Environment Table": append the folder to the system's PATH, and take it out at removal. The
-- spelling is that of install.ps1, so that the entry is not added twice.
CREATE TABLE Environment (Environment CHAR(72) NOT NULL, Name CHAR(255) NOT NULL LOCALIZABLE,
    Value CHAR(255) LOCALIZABLE, Component_ CHAR(72) NOT NULL PRIMARY KEY Environment);
INSERT INTO Environment (Environment, Name, Value, Component_)
    VALUES ('Path', '=-*Path', '[~];[ProgramFiles64Folder]Havre', 'Program');

-- "RemoveFile Table": delete the scripts that install.ps1 has left in the folder.
INSERT INTO RemoveFile (FileKey, Component_, FileName, DirProperty, InstallMode)
    VALUES ('Common', 'Program', 'common.ps1', 'HavreFolder', 1);
INSERT INTO RemoveFile (FileKey, Component_, FileName, DirProperty, InstallMode)
    VALUES ('Uninstall', 'Program', 'uninst~1.ps1|uninstall.ps1', 'HavreFolder', 1);

-- "Windows Installer Error Messages": 1722 reports a program that has failed.
INSERT INTO Error (Error, Message) VALUES (1722,
    'The step [2] failed. See the reason in the Application event log, under the source Havre.');

-- The steps of cli/src/windows/installer.rs. By "Custom Action Type 2" and "Custom Action In-Script
-- Execution Options", type 3074 runs a program of the Binary table as SYSTEM. Type 3394 does so
-- only in a rollback, and type 3650 only after success. Both ignore the exit code.
INSERT INTO CustomAction (Action, Type, Source, Target) VALUES ('HavreUndo', 3394, 'Steps',
    'installer-step "[HavreFolder]havre.exe" --event-log undo');
INSERT INTO CustomAction (Action, Type, Source, Target) VALUES ('HavrePrepare', 3074, 'Steps',
    'installer-step "[HavreFolder]havre.exe" --event-log prepare --allow-from="[ALLOWFROM]"
    --witness="[WITNESS]" --force="[FORCE]" --downgrade="[DOWNGRADE]"');
INSERT INTO CustomAction (Action, Type, Source, Target) VALUES ('HavrePrepareRemoval', 3074, 'Steps',
    'installer-step "[HavreFolder]havre.exe" --event-log prepare-removal --force="[FORCE]"');
INSERT INTO CustomAction (Action, Type, Source, Target) VALUES ('HavreHalt', 3394, 'Steps',
    'installer-step "[HavreFolder]havre.exe" --event-log halt');
INSERT INTO CustomAction (Action, Type, Source, Target) VALUES ('HavreConfigure', 3074, 'Steps',
    'installer-step "[HavreFolder]havre.exe" --event-log configure --witness="[WITNESS]"');
INSERT INTO CustomAction (Action, Type, Source, Target) VALUES ('HavreRemove', 3074, 'Steps',
    'installer-step "[HavreFolder]havre.exe" --event-log remove');
INSERT INTO CustomAction (Action, Type, Source, Target) VALUES ('HavreFinish', 3650, 'Steps',
    'installer-step "[HavreFolder]havre.exe" --event-log finish');

-- InstallInitialize has the number 1500, the files change from 3500 to 4000, and InstallFinalize
-- has 6600. By "Rollback Custom Actions", a step that undoes another must precede it.
--
-- A repair runs no step, because any user may start one. Neither does a package that is being
-- replaced. That package is removed last, within the transaction ("RemoveExistingProducts Action"),
-- so a failure brings it back. Windows tells it so with "UPGRADINGPRODUCTCODE". Wine does not, but
-- by then OWNER names the new package.
INSERT INTO InstallExecuteSequence (Action, Sequence, Condition)
    VALUES ('HavreUndo', 1510, 'NOT Installed OR (REMOVE="ALL" AND NOT UPGRADINGPRODUCTCODE
    AND (NOT OWNER OR OWNER=ProductCode))');
INSERT INTO InstallExecuteSequence (Action, Sequence, Condition)
    VALUES ('HavrePrepare', 1520, 'NOT Installed');
INSERT INTO InstallExecuteSequence (Action, Sequence, Condition)
    VALUES ('HavrePrepareRemoval', 1530, 'REMOVE="ALL" AND NOT UPGRADINGPRODUCTCODE
    AND (NOT OWNER OR OWNER=ProductCode)');
INSERT INTO InstallExecuteSequence (Action, Sequence) VALUES ('RemoveEnvironmentStrings', 3300);
INSERT INTO InstallExecuteSequence (Action, Sequence) VALUES ('WriteEnvironmentStrings', 5200);
INSERT INTO InstallExecuteSequence (Action, Sequence, Condition)
    VALUES ('HavreHalt', 6510, 'NOT Installed');
INSERT INTO InstallExecuteSequence (Action, Sequence, Condition)
    VALUES ('HavreConfigure', 6520, 'NOT Installed');
INSERT INTO InstallExecuteSequence (Action, Sequence, Condition)
    VALUES ('HavreRemove', 6530, 'REMOVE="ALL" AND NOT UPGRADINGPRODUCTCODE
    AND (NOT OWNER OR OWNER=ProductCode)');
INSERT INTO InstallExecuteSequence (Action, Sequence, Condition)
    VALUES ('HavreFinish', 6540, 'NOT Installed OR (REMOVE="ALL" AND NOT UPGRADINGPRODUCTCODE
    AND (NOT OWNER OR OWNER=ProductCode))');
INSERT INTO InstallExecuteSequence (Action, Sequence, Condition)
    VALUES ('InstallExecute', 6550, 'NOT Installed');
INSERT INTO InstallExecuteSequence (Action, Sequence) VALUES ('RemoveExistingProducts', 6560);
