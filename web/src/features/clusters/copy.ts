/** The choices for a staging copy, in the dialog that creates it and in the one that changes it. */

export const REFRESH = [
  { value: 'off', label: 'Only on request' },
  { value: 'hourly', label: 'Every hour' },
  { value: 'daily', label: 'Every day' },
  { value: 'weekly', label: 'Every week' },
];

export const EXPIRY = [
  { value: 'never', label: 'Never' },
  { value: '4h', label: 'In 4 hours' },
  { value: '1d', label: 'In 1 day' },
  { value: '2d', label: 'In 2 days' },
  { value: '7d', label: 'In 7 days' },
  { value: '30d', label: 'In 30 days' },
];

export const REFRESH_NOTE = 'A refresh discards changes that were made in the copy.';
export const EXPIRY_NOTE = 'An expired copy is deleted without a final backup.';
